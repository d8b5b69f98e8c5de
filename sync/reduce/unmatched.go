package reduce

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"petiole/internal/fleet/rule"
)

// These bits of the head's matched and spoilt follow those of the slots.
const (
	anySlot     = slots + iota // matched: the rule has searched a message
	tagSlot                    // matched: the format has given a tag
	counterSlot                // spoilt: there was no room for a counter's base
	valueSlot                  // matched: an element of a list has had the path of its value
	goodSlot                   // spoilt: the quality of such an element was no boolean; matched: "good" has let one pass
	mixtureSlot                // spoilt: see [mixtures]
)

// match notes whether a reading has had the field in a slot.
func (r *Reducer) match(slot int, found bool) {
	if found {
		r.matched |= 1 << slot
	}
}

// noteSpoilt records that the rule has passed over a value of these fields, which have a bit each: a
// summarised reading had something other than a number there.
func (r *Reducer) noteSpoilt(fields uint64) {
	r.spoilt |= fields
	r.spoiltAt = r.lastArrival
}

// Unmatched lists, in quotes, the fields that the rule has never found, and that are probably mistyped.
// A field of a summary must have held a number. It also lists those spoilt within the last day of readings.
// The text completes the phrase "readings lack a usable value in".
func (r *Reducer) Unmatched() string {
	lacks := func(slot int) bool { return r.matched != 0 && (r.matched&^r.spoilt)&(1<<slot) == 0 }
	spoilt := func(slot int) bool { return r.spoilt&(1<<slot) != 0 }
	var names []string
	switch {
	case r.rule.Read.HasTags() && lacks(tagSlot):
		return "the format " + strconv.Quote(string(r.rule.Read)) + ", which has found no tag"
	case r.rule.Layout.Value != nil && lacks(valueSlot):
		names = append(names, strconv.Quote(r.rule.Layout.Value.Name()))
	case r.rule.Read != rule.Strict && r.rule.Fields == nil && lacks(0):
		names = append(names, strconv.Quote(soleField))
	}
	for _, t := range r.picker {
		if lacks(t.slot) && t.slot != timeSlot {
			names = append(names, strconv.Quote(t.path.Name()))
		}
	}
	if r.rule.Read.HasTags() && r.rule.Time != nil && lacks(timeSlot) {
		names = append(names, "the time of their tags")
	}
	if spoilt(goodSlot) {
		names = append(names, strconv.Quote(r.rule.Layout.Good.Name())+", which must be true or false unless good= lists its good values")
	}
	if r.rule.Layout.GoodValues != nil && lacks(goodSlot) {
		names = append(names, strconv.Quote(cmp.Or(r.rule.Layout.Good.Name(), "Quality"))+", which has had none of the values in good=")
	}
	if spoilt(mixtureSlot) && r.rule.Read == rule.SenML {
		names = append(names, `"n", which records of several units share (by=u keeps them apart)`)
	} else if spoilt(mixtureSlot) {
		names = append(names, `"DataSetWriterId", which two publishers of one topic share (by=PublisherId keeps them apart)`)
	}
	if spoilt(counterSlot) {
		names = append(names, "the counters beyond a rule's limit of 10,000")
	}
	return strings.Join(names, ", ")
}

// noteTags records what the tags of a message say about the rule.
func (r *Reducer) noteTags(subj string, t *tagReader) {
	r.match(anySlot, true)
	if len(t.tags) == 0 {
		return
	}
	r.match(tagSlot, true)
	r.match(valueSlot, t.hasValue)
	r.match(timeSlot, t.hasTime)
	r.match(bySlot, t.hasBy)
	r.match(goodSlot, t.hasListedQuality)
	if t.oddQuality {
		r.noteSpoilt(1 << goodSlot)
	}
	if r.mixtures.takeTurns(subj, t.tags) {
		r.noteSpoilt(1 << mixtureSlot)
	}
	for i := 0; i < len(t.tags) && len(r.unseen) > 0; i++ {
		delete(r.unseen, string(t.tags[i].name))
		delete(r.unseen, string(t.tags[i].ownName()))
	}
}

// UnseenTags lists the tags in the rule's deadband that no message has had since the reducer was made. That fails
// no check, because a gateway may send a fault code only when it changes.
func (r *Reducer) UnseenTags() []string { return slices.Sorted(maps.Keys(r.unseen)) }
