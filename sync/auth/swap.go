package auth

import "time"

// Swap describes the latest replacement of an edge's computer. It is zero if there was none.
type Swap struct {
	Joined time.Time // of the new computer
	Old    bool      // this device is the replaced one
}
