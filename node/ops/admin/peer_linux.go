package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"syscall"

	"petiole/internal/base/network"
)

// Process returns the ID of the process that listens on the socket at path, as seen from the
// caller's PID namespace. Inside a container, that process sees a different ID.
func Process(ctx context.Context, path string) (int, error) {
	conn, err := network.System.DialUnix(ctx, path)
	if err != nil {
		return 0, fmt.Errorf("%w on %s: %w", ErrNotRunning, path, err)
	}
	defer conn.Close()
	cred, err := peerCredentials(conn)
	if err != nil {
		return 0, fmt.Errorf("process that listens on %s: %w", path, err)
	}
	if cred.Pid <= 0 {
		return 0, fmt.Errorf("the process that listens on %s cannot be seen from here: signal it from outside of this container", path)
	}
	return int(cred.Pid), nil
}

// peerUID returns the ID of the user at the other end of conn, or "".
func peerUID(conn net.Conn) string {
	cred, err := peerCredentials(conn)
	if err != nil {
		return ""
	}
	return strconv.FormatUint(uint64(cred.Uid), 10)
}

func peerCredentials(conn net.Conn) (cred *syscall.Ucred, err error) {
	unix, ok := conn.(*net.UnixConn)
	if !ok { // a simulated network
		return nil, errors.ErrUnsupported
	}
	raw, err := unix.SyscallConn()
	if err != nil {
		return nil, err
	}
	var credErr error
	err = raw.Control(func(fd uintptr) {
		cred, credErr = syscall.GetsockoptUcred(int(fd), syscall.SOL_SOCKET, syscall.SO_PEERCRED)
	})
	return cred, cmp.Or(err, credErr)
}
