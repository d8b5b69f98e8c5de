package admin

import (
	"context"
	"fmt"
	"net"
	"syscall"

	"petiole/internal/protocol/network"
)

// Process returns the ID of the process that listens on the socket at path, as seen from the
// caller's PID namespace. Inside a container, that process sees a different ID.
func Process(ctx context.Context, path string) (int, error) {
	conn, err := network.System.DialUnix(ctx, path)
	if err != nil {
		return 0, fmt.Errorf("%w on %s: %w", ErrNotRunning, path, err)
	}
	defer conn.Close()
	raw, err := conn.(*net.UnixConn).SyscallConn()
	if err != nil {
		return 0, err
	}
	var cred *syscall.Ucred
	var credErr error
	if err := raw.Control(func(fd uintptr) {
		cred, credErr = syscall.GetsockoptUcred(int(fd), syscall.SOL_SOCKET, syscall.SO_PEERCRED)
	}); err != nil {
		return 0, err
	}
	if credErr != nil {
		return 0, fmt.Errorf("process that listens on %s: %w", path, credErr)
	}
	if cred.Pid <= 0 {
		return 0, fmt.Errorf("the process that listens on %s cannot be seen from here: signal it from outside of this container", path)
	}
	return int(cred.Pid), nil
}
