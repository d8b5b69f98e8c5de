package space

import (
	"testing"

	"petiole/storage/vfs"
)

type disk struct {
	vfs.FS
	free int64
}

func (d *disk) Free(string) (int64, error) { return d.free, nil }

func TestClaims(t *testing.T) {
	d := &disk{free: 1000 << 20}
	s := New(Options{FS: d})
	expect := func(what string, c *Reservation, writtenMiB, moreMiB int64, fits bool) {
		t.Helper()
		if err := c.Renew(writtenMiB<<20, moreMiB<<20); IsFull(err) == fits {
			t.Fatalf("%s: %v", what, err)
		}
	}
	a, b := s.Claim(0), s.Claim(0)
	expect("nothing to spare", a, 0, 950, false)
	expect("alone", a, 0, 900, true)
	expect("renewed", a, 0, 900, true)
	expect("beside another", b, 0, 200, false)
	d.free = 500 << 20
	expect("others took the room", a, 100, 800, false)
	expect("after a refusal", b, 0, 200, true)
	b.Release()
	d.free = 2 << 20
	expect("on a full disk", a, 0, 1, false)
	expect("for a much larger file", s.Claim(900<<20), 0, 1, true)
}
