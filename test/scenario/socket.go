package scenario

import (
	"bytes"
	"context"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// maxWrites is the number of writes that a [Socket] buffers.
const maxWrites = 1 << 12

// Socket is a client's connection to a program on the same machine. It has no delay, and ends with
// the program.
//
// Writes do not wait for the program. Clients hold a mutex while they write, and simulated time stands
// still while another goroutine waits for a mutex.
type Socket struct {
	net.Conn
	writes  chan []byte
	closed  chan struct{}
	close   sync.Once
	stalled atomic.Int64 // the time until which reads wait, in Unix nanoseconds
}

// Dial connects to a port of the running program.
func (m *Machine) Dial(port int) (*Socket, error) {
	p := m.proc.Load()
	if p == nil {
		return nil, syscall.ECONNREFUSED
	}
	conn, err := p.host.Dial(context.Background(), net.JoinHostPort(m.Name, strconv.Itoa(port)))
	if err != nil {
		return nil, err
	}
	s := &Socket{Conn: conn, writes: make(chan []byte, maxWrites), closed: make(chan struct{})}
	go s.send()
	return s, nil
}

// send passes the writes on until the socket is closed. It ignores errors, which the reader also gets.
func (s *Socket) send() {
	defer s.Conn.Close()
	for {
		select {
		case b := <-s.writes:
			_, _ = s.Conn.Write(b)
		case <-s.closed:
			for len(s.writes) > 0 {
				_, _ = s.Conn.Write(<-s.writes)
			}
			return
		}
	}
}

// Stall makes the client stop reading for d.
func (s *Socket) Stall(d time.Duration) { s.stalled.Store(time.Now().Add(d).UnixNano()) }

func (s *Socket) Read(b []byte) (int, error) {
	n, err := s.Conn.Read(b)
	if rest := time.Until(time.Unix(0, s.stalled.Load())); rest > 0 {
		select {
		case <-time.After(rest):
		case <-s.closed:
			return 0, net.ErrClosed
		}
	}
	return n, err
}

func (s *Socket) Write(b []byte) (int, error) {
	select {
	case <-s.closed:
		return 0, net.ErrClosed
	default:
	}
	select {
	case s.writes <- bytes.Clone(b):
		return len(b), nil
	case <-s.closed:
		return 0, net.ErrClosed
	}
}

// SetWriteDeadline does nothing, because a write outlasts its call.
func (s *Socket) SetWriteDeadline(time.Time) error { return nil }

// Close closes the connection after the earlier writes.
func (s *Socket) Close() error {
	s.close.Do(func() { close(s.closed) })
	return nil
}
