package rule

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
)

// maxHeldWindows limits the summaries that one reading can cause.
const maxHeldWindows = 1000

// combine adds what the rule's words imply, and checks that they fit together. seen has their names.
func (r *Rule) combine(seen map[string]bool) error {
	if r.Shifts != nil && !seen["every"] {
		r.Every, seen["every"] = Day, true
	}
	if r.Time != nil && !seen["wait"] {
		r.Wait = defaultWait
	}
	if r.Read == Strict && r.needsRead() {
		r.Read = JSON
	}
	return cmp.Or(checkNeeds(seen), r.checkFields(), r.checkWindows())
}

// needsRead reports whether the rule has syntax that the format [Strict] lacks.
func (r *Rule) needsRead() bool {
	return r.Changes && (r.By != nil || r.Every > 0) || r.Deadband.Default.Percent || r.Deadband.names != nil ||
		r.Shifts != nil || r.Stats&Increase != 0 || r.Hold > 0 || r.SyntaxV2() != ""
}

// SyntaxV2 names syntax for which a stored rule begins with "v2", or returns "".
func (r *Rule) SyntaxV2() string {
	switch l := &r.Layout; {
	case r.Wrap != nil:
		return "wrap"
	case r.Read == Sparkplug:
		return "read=sparkplug"
	case l.GoodValues != nil:
		return "good"
	case r.By != nil && r.Read.HasTags():
		return "by with tags"
	case slices.ContainsFunc(append([]Path{r.By, r.Time, l.Array, l.Name, l.Value, l.Time, l.Good}, r.Fields...), Path.hasIndex):
		return "array indexes"
	}
	return ""
}

// SyntaxV3 is like [Rule.SyntaxV2] for "v3".
func (r *Rule) SyntaxV3() string {
	if r.Read == Sparkplug && r.Layout.GoodValues != nil {
		return "good with read=sparkplug"
	}
	return ""
}

func checkNeeds(seen map[string]bool) error {
	for _, w := range words {
		for _, name := range w.needs {
			if seen[w.name] && !seen[name] {
				return errNeeds(w.name, name)
			}
		}
	}
	if !seen["changes"] && !seen["every"] {
		return errors.New(`a rule needs "changes" or "every", such as "changes deadband=2" or "every=1h"`)
	}
	return nil
}

func errNeeds(name, other string) error {
	needed, _ := find(other)
	if needed.example == "" {
		return fmt.Errorf("%q works only with %q", name, other)
	}
	return fmt.Errorf("%q works only with %q, such as %s", name, other, needed.usage())
}

// checkFields checks the words that name parts of a payload.
func (r *Rule) checkFields() error {
	switch tags := r.Read.HasTags(); {
	case r.Read == Sparkplug && len(r.Qualities()) < len(r.Layout.GoodValues):
		return errors.New(`with read=sparkplug, a quality is a whole number of 32 bits; write it as in good=192,200`)
	case r.Read != Sparkplug && r.Layout.GoodValues != nil && r.Layout.Good == nil:
		return errors.New(`"good" works only with read=sparkplug, or with a list that has the part GOOD, such as read=list:values,id,v,t,q`)
	case tags && r.Fields != nil:
		return fmt.Errorf(`with read=%s, a tag's name is its key, and its one field is "value"; leave out "fields"`, r.Read)
	case r.Read == Sparkplug && r.By != nil:
		return errors.New(`with read=sparkplug, the subject names the node and the device; leave out "by"`)
	case r.Read == SenML && (r.By.Name() == "bu" || r.By.Name() == "bn"):
		return errors.New(`with read=senml, a tag's name already has "bn"; write by=u for its unit, which defaults to "bu"`)
	case tags && r.Time != nil && r.Time.Name() != "tag":
		return fmt.Errorf(`with read=%s, write time=tag for the time of each tag, or leave out "time" for its arrival`, r.Read)
	case tags:
		return nil
	case r.Fields == nil && r.Time != nil:
		return errNeeds("time", "fields")
	case r.Fields == nil && r.By != nil && r.Every > 0:
		return errNeeds("by", "fields")
	}
	for _, name := range r.Deadband.names {
		if !slices.ContainsFunc(r.Fields, func(p Path) bool { return p.Name() == name }) {
			return fmt.Errorf("the deadband names %q, which is none of the rule's fields; correct it, or add it to fields=", name)
		}
	}
	return nil
}

func (r *Rule) checkWindows() error {
	switch {
	case r.Shifts != nil && r.Every != Day:
		return errors.New(`"shifts" divides a day; leave out "every"`)
	case r.Wrap != nil && r.Stats&Increase == 0:
		return errors.New(`"wrap" is for counters; add stats=increase`)
	case r.Changes && r.Tokens != nil:
		return errors.New(`"tokens" does not work with "changes", because a change keeps its subject; leave one of them out`)
	case r.Hold > 0 && r.Time != nil:
		return errors.New(`"hold" does not work with "time", because a value holds from its arrival; leave one of them out`)
	case r.Hold > 0 && r.Tokens != nil:
		return errors.New(`"hold" does not work with "tokens", because each subject holds its own value; leave one of them out`)
	case r.Hold > maxHeldWindows*r.Every:
		return fmt.Errorf(`"hold" may span at most %d windows; write hold=%s, or a longer "every"`, maxHeldWindows, formatDuration(maxHeldWindows*r.Every))
	}
	return nil
}
