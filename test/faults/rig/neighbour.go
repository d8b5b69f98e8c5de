//go:build linux

package rig

import (
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// Neighbour is another user of a line: an endless TCP transfer with the congestion control cubic.
type Neighbour struct {
	Arrived atomic.Int64 // bytes

	from, to net.Conn
	wg       sync.WaitGroup
}

// StartNeighbour starts a transfer from the edge's namespace, or to it if down is set.
func (l *Line) StartNeighbour(down bool) (_ *Neighbour, err error) {
	n := &Neighbour{}
	var ln net.Listener
	if err := l.Hub.Do(func() error { ln, err = net.Listen("tcp", LineHub+":0"); return err }); err != nil {
		return nil, err
	}
	defer ln.Close()
	if err := l.Edge.Do(func() error { n.from, err = net.Dial("tcp", ln.Addr().String()); return err }); err != nil {
		return nil, err
	}
	if n.to, err = ln.Accept(); err != nil {
		return nil, errors.Join(err, n.from.Close())
	}
	if down {
		n.from, n.to = n.to, n.from
	}
	if err := useCubic(n.from.(*net.TCPConn)); err != nil {
		n.Close()
		return nil, err
	}
	n.wg.Go(func() {
		for buf, err := make([]byte, 64<<10), error(nil); err == nil; {
			_, err = n.from.Write(buf)
		}
	})
	n.wg.Go(func() { _, _ = io.Copy(n, n.to) }) // until Close
	return n, nil
}

func useCubic(sock *net.TCPConn) (err error) {
	raw, err := sock.SyscallConn()
	if err != nil {
		return err
	}
	closed := raw.Control(func(fd uintptr) { err = unix.SetsockoptString(int(fd), unix.IPPROTO_TCP, unix.TCP_CONGESTION, "cubic") })
	return errors.Join(closed, err)
}

// Write counts bytes that have arrived.
func (n *Neighbour) Write(p []byte) (int, error) {
	n.Arrived.Add(int64(len(p)))
	return len(p), nil
}

// Close ends the transfer.
func (n *Neighbour) Close() {
	n.from.Close()
	n.to.Close()
	n.wg.Wait()
}
