package sources

// streak is how many messages establish a field, and how many then show that it is gone.
const streak = 5

// field is the history of one of the rule's fields at one source. Its counts stop at streak.
type field struct {
	at     int64 // of the last usable value
	usable uint8
	// These count the messages since then.
	missing, text uint8
	optional      bool // it has been missing before a usable value, as with partial updates
	overdue       bool // it is absent for longer than expect_each allows
}

// add takes the field's bit of a message's values. It reports whether a restart must not forget the change.
func (f *field) add(v Values, bit uint8, at int64) (news bool) {
	if v.Usable&bit != 0 && f.usable == streak && f.missing+f.text == 0 { // the usual case
		f.at = at
		return false
	}
	before := *f
	switch {
	case v.Usable&bit != 0:
		*f = field{at: at, usable: min(f.usable+1, streak), optional: f.optional || f.missing > 0}
	case v.Blank&bit != 0:
	case v.Text&bit != 0:
		f.text = min(f.text+1, streak)
	default:
		f.missing = min(f.missing+1, streak)
	}
	return f.usable != before.usable || f.optional != before.optional || f.fails() != before.fails()
}

func (f *field) absent() bool { return f.usable >= streak && f.missing+f.text >= streak }

func (f *field) fails() bool { return f.absent() && (!f.optional || f.text >= streak || f.overdue) }
