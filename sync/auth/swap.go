package auth

import "time"

// Swap describes the latest replacement of an edge's computer. It is zero if there was none.
type Swap struct {
	Joined time.Time // of the new computer
	Old    bool      // this device is the replaced one
	Away   Absence   // of this device
}

// Succeeded returns when this device has replaced another, in Unix nanoseconds, or zero.
func (s Swap) Succeeded() int64 {
	if s.Old || s.Joined.IsZero() {
		return 0
	}
	return s.Joined.UnixNano()
}

// Absence is the time in which other computers stood for an edge, before a former one has joined again. It is in
// Unix nanoseconds by the hub's clock, and zero for a computer that has never returned.
type Absence struct {
	From int64 `json:"from,omitempty"`
	To   int64 `json:"to"`
}
