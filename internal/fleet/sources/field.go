package sources

import "time"

// streak is how many messages establish a field, and how many then show that it is gone.
const streak = 5

// field is the history of one of the rule's fields at one source. Its counts stop at streak.
type field struct {
	at         int64 // of the last usable value
	blankSince int64 // since when it is blank beside usable fields, or 0
	usable     uint8
	// These count the messages since then.
	missing, text uint8
	optional      bool // it has been missing before a usable value, as with partial updates
	overdue       bool // it is absent or blank for longer than expect_each allows
}

// add takes the field's bit of a message's values. It reports whether a restart must not forget the change.
func (f *field) add(v Values, bit uint8, at int64) (news bool) {
	if v.Usable&bit != 0 && f.usable == streak && f.missing+f.text == 0 && f.blankSince == 0 { // the usual case
		f.at = at
		return false
	}
	before := *f
	switch {
	case v.Usable&bit != 0:
		*f = field{at: at, usable: min(f.usable+1, streak), optional: f.optional || f.missing > 0}
	case v.Blank&bit != 0 && v.Usable == 0: // the machine is switched off
		f.blankSince, f.overdue = 0, f.overdue && f.absent()
	case v.Blank&bit != 0:
		if f.blankSince == 0 || f.blankSince > at {
			f.blankSince = at
		}
	case v.Text&bit != 0:
		f.text = min(f.text+1, streak)
	default:
		f.missing = min(f.missing+1, streak)
	}
	return f.usable != before.usable || f.optional != before.optional || f.fails() != before.fails() || f.never() != before.never()
}

func (f *field) absent() bool { return f.usable >= streak && f.missing+f.text >= streak }

func (f *field) never() bool { return f.usable == 0 && f.missing+f.text >= streak }

// blankFor reports whether an established field had been blank for a span when its source was last usable.
func (f *field) blankFor(span time.Duration, lastUsable int64) bool {
	return f.usable >= streak && f.blankSince != 0 && lastUsable-f.blankSince >= int64(span)
}

func (f *field) fails() bool { return f.overdue || f.absent() && (!f.optional || f.text >= streak) }
