package app

import (
	"runtime"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	defaultSlack = 50 * time.Microsecond // Linux's
	timerSlack   = 2 * time.Millisecond
)

// relaxTimers lets the kernel wake this process's timers later. Go's monitor thread polls every
// 20 µs during system calls, which takes a third of the processor time of a synced write. The price:
// a goroutine may wait two slacks for a processor while all are in calls that wait for the disk.
//
// It leaves a single processor alone: only that monitor frees it from a goroutine that waits for
// the disk. It also keeps a slack that somebody has chosen, and has no effect with cgo.
func relaxTimers() {
	now, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	if err == nil && time.Duration(now) == defaultSlack && runtime.GOMAXPROCS(0) > 1 {
		_, _, _ = syscall.AllThreadsSyscall(unix.SYS_PRCTL, unix.PR_SET_TIMERSLACK, uintptr(timerSlack), 0) // a refusal costs only time
	}
}
