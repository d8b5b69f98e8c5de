package health

import (
	"slices"
	"time"
)

// Ack is an operator's acknowledgement of an event, as it was reported then.
type Ack struct {
	Code Code `json:"code"`
	// Object is zero for an event that an edge has reported, because the hub does not learn its object.
	Object Object `json:"object,omitzero"`
	Occurrences
	// Until is when the operator gave it at the hub, by the clock of Last. It then also covers the repeats before
	// that time, which an edge may report minutes later. It may be zero.
	Until time.Time `json:"until,omitzero"`
	// Unreceived is that of the event. [Journal.Acknowledge] takes it off an event that has grown since.
	Unreceived Unreceived `json:"unreceived,omitzero"`
}

// covers reports whether c has no occurrence that is news to the operator. A time before a.Last is news:
// a count may restart, and a clock may go back.
func (a Ack) covers(c Condition) bool {
	seen := a.Last.Equal(c.Last) && c.Count <= a.Count
	reportedLate := c.Last.After(a.Last) && c.Last.Before(a.Until)
	return a.Code == c.Code && (a.Object == Object{} || a.Object == c.Object) && (seen || reportedLate) && (a.AtLeast || !c.AtLeast)
}

// Shortens reports whether c lists messages that a has acknowledged, beside further ones.
func (a Ack) Shortens(c Condition) bool { return a.leaves(c.Unreceived) != c.Unreceived }

// leaves returns the messages that an event lists after a. If a names them all, they stay: either a covers the event,
// or another device has missed the same messages.
func (a Ack) leaves(listed Unreceived) Unreceived {
	if rest := listed.without(a.Unreceived); rest.Seqs != "" {
		return rest
	}
	return listed
}

// Acks is a list of acknowledgements, the oldest first.
type Acks []Ack

// maxEarlierAcks bounds the acknowledgements that [Acks.Add] keeps beside the new ones.
const maxEarlierAcks = 256

// Cover reports whether an event is acknowledged.
func (as Acks) Cover(c Condition) bool {
	return slices.ContainsFunc(as, func(a Ack) bool { return a.covers(c) }) && c.IsEvent()
}

// Apply turns the list's acknowledged events into notes, and returns the list.
func (as Acks) Apply(l List) List {
	for i := range l {
		if as.Cover(l[i]) {
			l[i].Severity, l[i].Acknowledged = Note, true
		}
	}
	return l
}

// Add returns a new list that ends with more.
func (as Acks) Add(more Acks) Acks {
	earlier := slices.DeleteFunc(slices.Clone(as), func(a Ack) bool { return slices.Contains(more, a) })
	return append(earlier[max(len(earlier)-maxEarlierAcks, 0):], more...)
}

// Acks returns an acknowledgement for each condition.
func (l List) Acks() (as Acks) {
	for _, c := range l {
		as = append(as, Ack{Code: c.Code, Object: c.Object, Occurrences: c.Occurrences, Unreceived: c.Unreceived})
	}
	return as
}

// Events returns the events with this code, or all if it is empty.
func (l List) Events(code Code) List {
	return l.Filter(func(c Condition) bool { return c.IsEvent() && (code == "" || c.Code == code) })
}
