//go:build unix

package node

import "syscall"

// openFiles returns the process's limit on open files and connections.
var openFiles = func() int {
	var lim syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &lim); err != nil {
		return 1 << 30
	}
	return int(min(lim.Cur, 1<<30))
}
