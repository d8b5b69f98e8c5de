package space

import (
	"fmt"
	"syscall"
)

const (
	// maxSpare bounds the room that a copy leaves to other streams, beyond LowWater.
	maxSpare = 64 << 20
	// emptyStore is enough for the files of a store without messages.
	emptyStore = 256 << 10
)

// Reservation is the room promised to a copy of a stream, so that concurrent copies do not count on the
// same room. Other writers ignore it, so a copy renews its claim before each write.
type Reservation struct {
	s        *Space
	replaces int64
	octets   int64
}

// Claim returns an empty claim for a copy that replaces a file of that length.
func (s *Space) Claim(replaces int64) *Reservation { return &Reservation{s: s, replaces: replaces} }

// Renew claims room for a copy that has written some octets and needs more. The copy must leave as
// much free as it takes, up to maxSpare. One that halves its stream's file may use all room,
// because it may be the way out of a full disk. The error is ENOSPC, and releases the claim.
func (c *Reservation) Renew(written, more int64) error {
	free, err := c.s.Free()
	if err != nil {
		return nil // the writes will tell
	}
	more += emptyStore
	need := more
	if size := written + more; size > c.replaces/2 {
		need += LowWater + min(size, maxSpare)
	}
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	c.setLocked(0)
	if free = max(free-c.s.reserved, 0); free < need {
		return fmt.Errorf("%w: the copy needs %d MiB in %s, and %d MiB are available",
			syscall.ENOSPC, (written+need)>>20+1, c.s.o.Dir, (written+free)>>20)
	}
	c.setLocked(more)
	return nil
}

// Release ends the claim.
func (c *Reservation) Release() {
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	c.setLocked(0)
}

func (c *Reservation) setLocked(octets int64) {
	c.s.reserved += octets - c.octets
	c.octets = octets
}
