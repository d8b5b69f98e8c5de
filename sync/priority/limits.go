package priority

import "petiole/sync/transport"

// Limits are an edge's budgets, as they apply to its connection in both directions.
type Limits struct {
	// Rate limits each direction, in bytes per second on the wire; 0 means no limit. Control frames
	// and live messages of high priority never wait, and the other lanes pay their debt.
	Rate int64
	// Stopped holds the urgencies that must begin no further batch or message.
	Stopped Set
	// Allowance is the number of bytes that each end may have under way without a reservation. It is 0
	// if there is no monthly budget.
	Allowance int64
}

// Set is a set of urgencies.
type Set uint8

// SetOf returns the set of the given urgencies.
func SetOf(urgencies ...transport.Urgency) (s Set) {
	for _, u := range urgencies {
		s |= 1 << u
	}
	return s
}

// Has reports whether u is in the set.
func (s Set) Has(u transport.Urgency) bool { return s&(1<<u) != 0 }
