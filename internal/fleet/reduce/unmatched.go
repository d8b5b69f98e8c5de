package reduce

import (
	"strconv"
	"strings"

	"petiole/internal/fleet/reduce/rule"
)

// These bits of the head's matched and spoilt follow those of the slots.
const (
	anySlot     = slots + iota // matched: the rule has searched a message
	tagSlot                    // matched: the format has given a tag
	counterSlot                // spoilt: there was no room for a counter's base
)

// match notes whether a reading has had the field in a slot.
func (r *Reducer) match(slot int, found bool) {
	if found {
		r.matched |= 1 << slot
	}
}

// noteSpoilt records that the rule has passed over a value of these fields, which have a bit each: a
// summarised reading had something other than a number there, or a withheld one had renamed it.
func (r *Reducer) noteSpoilt(fields uint64) {
	r.spoilt |= fields
	r.spoiltAt = r.lastArrival
}

// Unmatched lists, in quotes, the fields that the rule has never found, and that are probably mistyped.
// A field of a summary must have held a number. It also lists those spoilt within the last day of readings.
// The text completes the phrase "readings lack a usable value in".
func (r *Reducer) Unmatched() string {
	lacks := func(slot int) bool { return r.matched != 0 && (r.matched&^r.spoilt)&(1<<slot) == 0 }
	var names []string
	switch {
	case r.rule.Read.HasTags() && lacks(tagSlot):
		names = append(names, "the format "+strconv.Quote(string(r.rule.Read))+", which has found no tag")
	case r.rule.Read != rule.Strict && r.rule.Fields == nil && lacks(0):
		names = append(names, strconv.Quote(soleField))
	}
	for _, t := range r.picker {
		if lacks(t.slot) && t.slot != timeSlot {
			names = append(names, strconv.Quote(t.path.Name()))
		}
	}
	if r.spoilt&(1<<counterSlot) != 0 {
		names = append(names, "the counters beyond a rule's limit of 10,000")
	}
	return strings.Join(names, ", ")
}
