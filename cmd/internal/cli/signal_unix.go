//go:build !windows

package cli

import "syscall"

// signalNumbers maps the commands of --signal to signals.
var signalNumbers = map[string]syscall.Signal{
	"stop":   syscall.SIGKILL,
	"quit":   syscall.SIGINT,
	"term":   syscall.SIGTERM,
	"reopen": syscall.SIGUSR1,
	"ldm":    syscall.SIGUSR2,
	"reload": syscall.SIGHUP,
}

// kill sends a signal.
var kill = syscall.Kill
