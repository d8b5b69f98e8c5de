//go:build !linux

package admin

import (
	"context"
	"net"
)

// Process returns the id of the process that listens on the socket at path.
func Process(ctx context.Context, path string) (int, error) {
	st, err := Socket{Path: path}.Ask(ctx)
	return st.PID, err
}

// peerUID returns "": only Linux is asked for the user of a connection.
func peerUID(net.Conn) string { return "" }
