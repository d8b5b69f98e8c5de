package fleet

import "time"

// Step is the interval between the values of a [Curve].
const Step = 30 * time.Minute

// Unknown marks a missing value in a history.
const Unknown int64 = -1

// Curve is a rolling history with one value for each half hour of the last day. The zero value is
// empty. It is not safe for concurrent use.
type Curve struct {
	slot   int64        // number of the half hour that the latest value belongs to, counted from 1970; 0 if the curve is empty
	values [Slots]int64 // ring buffer indexed by half hour; it stores each value plus 1, so that 0 means unknown
}

// CurveOf rebuilds a curve from the result of [Curve.Values] at the given time.
func CurveOf(at time.Time, values []*int64) (c Curve) {
	if len(values) > Slots {
		values = values[len(values)-Slots:]
	}
	c.slot = slot(at)
	for i, v := range values {
		if v != nil {
			c.set(c.slot-int64(len(values)-1-i), *v)
		}
	}
	return c
}

func slot(t time.Time) int64 { return t.Unix() / int64(Step/time.Second) }

func (c *Curve) set(slot, v int64) { c.values[((slot%Slots)+Slots)%Slots] = max(v, Unknown) + 1 }

// Note records v as the value of the current half hour. Skipped half hours become unknown. It
// reports whether the half hour has changed since the last call.
func (c *Curve) Note(now time.Time, v int64) (ended bool) {
	at := slot(now)
	ended = c.slot != 0 && at != c.slot
	if max(at-c.slot, c.slot-at) > Slots { // the clock jumped or more than a day has passed, so start afresh
		*c = Curve{slot: at}
	}
	for ; c.slot > at; c.slot-- { // the clock was set back: clear the slots that are now in the future
		c.set(c.slot, Unknown)
	}
	for c.slot < at {
		c.slot++
		c.set(c.slot, Unknown)
	}
	c.set(at, v)
	return ended
}

// Last returns the value at the end of the half hour before the present one.
func (c *Curve) Last() int64 { return c.values[((c.slot-1)%Slots+Slots)%Slots] - 1 }

// Values returns the history, the oldest value first.
func (c *Curve) Values() []*int64 {
	list := make([]*int64, Slots)
	known := make([]int64, 0, Slots)
	for i := range list {
		if v := c.values[((c.slot+1+int64(i))%Slots+Slots)%Slots]; v > 0 {
			known = append(known, v-1)
			list[i] = &known[len(known)-1]
		}
	}
	return list
}
