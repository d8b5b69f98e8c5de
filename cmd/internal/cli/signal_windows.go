package cli

import (
	"errors"
	"syscall"
)

// signalNumbers is empty, so that --signal is refused.
var signalNumbers map[string]syscall.Signal

var kill = func(int, syscall.Signal) error { return errors.ErrUnsupported }
