package app

import (
	"os"
	"syscall"
)

// Windows has no signals for these; a service is asked to reload by its manager.
var (
	reopenSignals, lameDuckSignals, ignoredSignals []os.Signal
	reloadSignals                                  = []os.Signal{syscall.SIGHUP}
)
