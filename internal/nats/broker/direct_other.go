//go:build !unix

package broker

import "net"

// directWriter is not available on this platform. Goroutines that may block do all writing.
type directWriter struct{}

func newDirectWriter(net.Conn) *directWriter { return nil }

func (c *client) writeNow(segs []seg) (n int, rest []seg, err error) { return 0, segs, nil }

func (c *client) reader(in *readBuffer) func() (int, error) { return c.waitingReader(in) }
