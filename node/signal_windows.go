package node

import (
	"os"
	"syscall"
)

// Windows has no signals for reopening the log, reloading or lame duck mode. The Windows service
// translates a reload request into SIGHUP.
var (
	reopenSignals, lameDuckSignals, ignoredSignals []os.Signal
	reloadSignals                                  = []os.Signal{syscall.SIGHUP}
)
