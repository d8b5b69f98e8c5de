package health

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// Object is what a condition concerns. It is zero for the program or the edge as a whole.
type Object struct {
	Type    string `json:"type"` // such as "stream", "export" or "sink"
	Account string `json:"account,omitempty"`
	Name    string `json:"name"`
	Part    string `json:"part,omitempty"` // such as the origin of a stream's source
}

// ConsumerObject is the type of a durable consumer at a hub. Name is its stream, and Part the consumer.
const ConsumerObject = "consumer"

// OfLink reports whether c has the trait [Link]. A hub's consumers share the codes of imports, but not that trait.
func (c Condition) OfLink() bool { return c.Code.Has(Link) && c.Object.Type != ConsumerObject }

// Occurrences says how often an event has happened, and when last.
type Occurrences struct {
	Count   uint64    `json:"count,omitempty"`
	AtLeast bool      `json:"at_least,omitempty"` // Count may be too low
	Last    time.Time `json:"last,omitzero"`      // zero if that is unknown
}

// Condition is a present problem.
type Condition struct {
	Code     Code     `json:"code"`
	Severity Severity `json:"severity"`
	Title    string   `json:"title"`
	// Edge names the edge, in the status of a hub.
	Edge   string `json:"edge,omitempty"`
	Object Object `json:"object,omitzero"`
	// Text says what has happened, to whom, and what to do. Code must not search it.
	Text string `json:"text"`
	// Detail is an edge's own text, at its hub. It is as private as the edge's log.
	Detail string `json:"detail,omitempty"`
	// Cause is the error behind Text, for views that have their own wording.
	Cause string `json:"-"`
	// Unreceived is zero except in some [DeliveryLost]. [Journal.Conditions] adds its advice to Text.
	Unreceived Unreceived `json:"unreceived,omitzero"`
	// Oldest is zero except in the [MQTTWaiting] of a replaced computer whose waiting messages all come from imports.
	// It is when the hub has stored the first of them.
	Oldest time.Time `json:"oldest,omitzero"`

	Occurrences
	// Heard is when a hub learned of the last occurrence of an event that its edge has reported.
	Heard time.Time `json:"heard,omitzero"`
	// Acknowledged says that an operator has seen all occurrences. The severity is then [Note].
	Acknowledged bool `json:"acknowledged,omitempty"`
	// Shared says that many edges have this cause, and that a [SharedCause] stands for them.
	Shared bool `json:"shared,omitempty"`
}

// New returns a condition of this kind.
func (c Code) New(format string, args ...any) Condition {
	k := c.Kind()
	return Condition{Code: c, Severity: k.Severity, Title: k.Title, Text: fmt.Sprintf(format, args...)}
}

// Plain returns a condition whose text is from the table.
func (c Code) Plain() Condition { return c.New("%s. %s", c.Kind().Title, c.Kind().Remedy) }

// Reported is like Plain, for the operator of the hub to which an edge or a site has reported the code.
func (c Code) Reported(site bool) Condition {
	k, program := c.Kind(), Program(site)
	return c.New("%s. %s", k.Title, k.remedy(program, program+" status"))
}

// Of returns c with an object.
func (c Condition) Of(o Object) Condition {
	c.Object = o
	return c
}

// Because returns c with a cause.
func (c Condition) Because(cause string) Condition {
	c.Cause = cause
	return c
}

// Occurred returns c with the count of an event, and the time of its last occurrence.
func (c Condition) Occurred(count uint64, last time.Time) Condition {
	c.Count, c.Last = count, last.Truncate(time.Millisecond).UTC()
	return c
}

// AsNote returns c as a condition that needs no action yet.
func (c Condition) AsNote() Condition {
	c.Severity = Note
	return c
}

// Fails reports whether the condition fails the check.
func (c Condition) Fails() bool { return c.Severity != Note }

// IsLoss reports whether the condition is a [Loss] that fails the check.
func (c Condition) IsLoss() bool { return c.Fails() && c.Code.Has(Loss) }

// IsEvent reports whether the condition can be acknowledged. Among unknown kinds, events have a time.
func (c Condition) IsEvent() bool { return c.Code.Kind().Lasts > 0 || !c.Last.IsZero() }

// Expired reports whether an event's time is over.
func (c Condition) Expired(now time.Time) bool {
	return now.Sub(cmp.Or(c.Heard, c.Last)) > cmp.Or(c.Code.Kind().Lasts, Day)
}

// Message returns the text with the detail.
func (c Condition) Message() string {
	if c.Detail == "" {
		return c.Text
	}
	return c.Text + " The edge says: " + c.Detail
}

// List is a list of conditions.
type List []Condition

// Add appends a condition.
func (l *List) Add(c Condition) { *l = append(*l, c) }

// Filter returns a new list of the conditions that keep selects.
func (l List) Filter(keep func(Condition) bool) (kept List) {
	for _, c := range l {
		if keep(c) {
			kept.Add(c)
		}
	}
	return kept
}

// Failing returns the conditions that fail the check.
func (l List) Failing() List { return l.Filter(Condition.Fails) }

// With returns the conditions whose kind has any of these traits.
func (l List) With(t Traits) List { return l.Filter(func(c Condition) bool { return c.Code.Has(t) }) }

// Has reports whether the list has a condition with any of these codes.
func (l List) Has(codes ...Code) bool {
	return slices.ContainsFunc(l, func(c Condition) bool { return slices.Contains(codes, c.Code) })
}

// About returns a copy whose texts begin with their subject, as in "edge leeds: ".
func (l List) About(subject string) List {
	l = slices.Clone(l)
	for i := range l {
		l[i].Text = subject + ": " + l[i].Text
	}
	return l
}

// WithoutDetails returns a copy that readers without the right to edges' logs may see.
func (l List) WithoutDetails() List {
	l = slices.Clone(l)
	for i := range l {
		l[i].Detail = ""
	}
	return l
}

// Sort puts the worst conditions first, and keeps the order among equals.
func (l List) Sort() {
	slices.SortStableFunc(l, func(a, b Condition) int { return cmp.Compare(a.order(), b.order()) })
}

func (c Condition) order() int {
	switch {
	case c.Acknowledged:
		return 5
	case c.Severity == Note:
		return 4
	case c.Severity == Severe:
		return 0
	case c.IsLoss():
		return 1
	case c.Code.Has(Minor):
		return 3
	}
	return 2
}
