//go:build !windows

package node

import (
	"os"
	"syscall"
)

// Signals that do not stop the program at once.
var (
	reopenSignals   = []os.Signal{syscall.SIGUSR1}
	reloadSignals   = []os.Signal{syscall.SIGHUP}
	lameDuckSignals = []os.Signal{syscall.SIGUSR2}
	ignoredSignals  = []os.Signal{syscall.SIGXFSZ}
)
