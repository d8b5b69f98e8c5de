package repair

import (
	"errors"
	"fmt"
	"syscall"
	"testing"
	"time"

	"petiole/storage"
	"petiole/storage/wal"
)

func TestDecide(t *testing.T) {
	for _, tc := range []struct {
		err      error
		stopping bool
		want     outcome
	}{
		{nil, false, done},
		{storage.ErrClosed, false, done},
		{storage.ErrFailed, false, failed},
		{storage.ErrFailed, true, failed},
		{fmt.Errorf("%w: %w", storage.ErrFailed, syscall.ENOSPC), false, failed},
		{syscall.ENOSPC, false, lacksRoom},
		{wal.ErrNoSpace, false, lacksRoom},
		{storage.ErrNoAddressSpace, false, lacksRoom},
		{syscall.EMFILE, false, lacksRoom},
		{syscall.ENOSPC, true, done},
		{&storage.CorruptError{}, false, impossible},
		{&storage.CorruptError{}, true, done},
		{syscall.EIO, false, impossible},
		{errors.New("no way"), false, impossible},
	} {
		if got := decide(tc.err, tc.stopping); got != tc.want {
			t.Errorf("%v, stopping %t: %d, want %d", tc.err, tc.stopping, got, tc.want)
		}
	}
}

func TestIsDamage(t *testing.T) {
	for _, tc := range []struct {
		err  error
		want bool
	}{
		{&storage.CorruptError{}, true},
		{syscall.EIO, true},
		{storage.ErrNoAddressSpace, true},
		{fmt.Errorf("%w: %w", storage.ErrFailed, syscall.EIO), false},
		{syscall.ENOSPC, false},
		{nil, false},
	} {
		if got := IsDamage(tc.err); got != tc.want {
			t.Errorf("%v: %t", tc.err, got)
		}
	}
}

func TestWait(t *testing.T) {
	now := time.Unix(1000, 0)
	disk, mapping := waitFor(syscall.ENOSPC, now, 5<<20, 3), waitFor(storage.ErrNoAddressSpace, now, 5<<20, 3)
	for _, tc := range []struct {
		after         time.Duration
		free          int64
		freed         uint64
		disk, mapping bool
	}{
		{0, 5 << 20, 3, false, false},
		{0, 5 << 20, 4, true, true},
		{0, 6 << 20, 3, true, false},
		{0, -1, 3, false, false},
		{retryAfter + 1, 5 << 20, 3, true, false},
		{retryMapping + 1, 5 << 20, 3, true, true},
	} {
		if got := disk.over(now.Add(tc.after), tc.free, tc.freed); got != tc.disk {
			t.Errorf("%+v: the wait for room is over: %t", tc, got)
		}
		if got := mapping.over(now.Add(tc.after), tc.free, tc.freed); got != tc.mapping {
			t.Errorf("%+v: the wait for addresses is over: %t", tc, got)
		}
	}
}
