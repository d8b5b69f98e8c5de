package space

import (
	"fmt"
	"syscall"
)

const (
	// maxSpare is the most free disk space that an incoming snapshot has to leave for other
	// streams, in addition to LowWater.
	maxSpare = 64 << 20
	// emptyStore is enough space for the files of a store without messages.
	emptyStore = 256 << 10
)

// Reservation is disk space promised to an incoming snapshot of a stream, so that concurrent
// snapshots do not count on the same space. Other writers ignore it, so the receiver renews its
// reservation before each write.
type Reservation struct {
	s        *Space
	replaces int64
	bytes    int64
}

// Claim returns an empty reservation for an incoming snapshot. replaces is the size in bytes of the
// file that the snapshot will replace.
func (s *Space) Claim(replaces int64) *Reservation { return &Reservation{s: s, replaces: replaces} }

// Renew reserves disk space for a snapshot's next write. written is the number of bytes that the
// snapshot has written so far, and more is the number that it is about to write. The snapshot must
// leave as much space free as it takes itself, up to maxSpare. But a snapshot that is at most half
// as large as the file that it replaces may use all space and the ballast, because it may be the way
// out of a full disk. On failure Renew returns ENOSPC and releases the reservation.
func (c *Reservation) Renew(written, more int64) error {
	more += emptyStore
	need := more
	if size := written + more; size > c.replaces/2 {
		need += LowWater + min(size, maxSpare)
	} else {
		c.s.topUp(need)
	}
	free, err := c.s.Free()
	if err != nil {
		return nil // free space is unknown; a write will fail if there is none
	}
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	c.setLocked(0)
	free = max(free-c.s.reserved, 0)
	if free < need {
		return fmt.Errorf("%w: the copy needs %d MiB in %s, and %d MiB are available",
			syscall.ENOSPC, (written+need)>>20+1, c.s.o.Dir, (written+free)>>20)
	}
	c.setLocked(more)
	return nil
}

// topUp shortens the ballast until n bytes are free, if it is large enough. It frees no more than
// that, because a log that waits for a segment would take the space at once.
func (s *Space) topUp(n int64) {
	free, err := s.Free()
	if err != nil || free >= n {
		return
	}
	if fi, err := s.o.FS.Stat(s.ballastPath()); err == nil && fi.Size() >= n-free {
		_ = s.shortenBallast(fi.Size(), (fi.Size()-(n-free))&^4095) // after an error the caller finds too little space
	}
}

// Release ends the reservation.
func (c *Reservation) Release() {
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	c.setLocked(0)
}

func (c *Reservation) setLocked(bytes int64) {
	c.s.reserved += bytes - c.bytes
	c.bytes = bytes
}
