package node

import (
	"runtime"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	defaultSlack = 50 * time.Microsecond // the default timer slack of Linux
	timerSlack   = 2 * time.Millisecond
)

// relaxTimers raises the timer slack, so that the kernel may wake this process's timers later.
// Go's sysmon thread polls every 20 µs during system calls. The larger slack saves a third of the
// wake-ups and 9 to 15 % of the CPU time of a synced publish. To compare, run peerbench -run
// js-sync-always after writing 50001 to the shell's /proc/$$/timerslack_ns. The cost: while all
// processors wait for the disk, a goroutine may wait two slacks to run.
//
// It does nothing on a single processor, where only sysmon frees the processor from a goroutine
// that waits for the disk. TimerSlackNSec in a systemd unit cannot make that exception.
// It keeps a slack that the user has set, and it has no effect in a build with cgo.
func relaxTimers() {
	now, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	if err == nil && time.Duration(now) == defaultSlack && runtime.GOMAXPROCS(0) > 1 {
		_, _, _ = syscall.AllThreadsSyscall(unix.SYS_PRCTL, unix.PR_SET_TIMERSLACK, uintptr(timerSlack), 0) // if the kernel refuses, the program only uses more CPU time
	}
}
