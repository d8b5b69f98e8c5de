package app

import (
	"os"
	"syscall"
)

// Windows has no such signals. The service translates a reload request into SIGHUP.
var (
	reopenSignals, lameDuckSignals, ignoredSignals []os.Signal
	reloadSignals                                  = []os.Signal{syscall.SIGHUP}
)
