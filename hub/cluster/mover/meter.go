package mover

import (
	"net"
	"sync/atomic"
	"time"
)

// meter estimates how much of a stream a copy has, from the bytes on its connection.
type meter struct {
	bytes    atomic.Uint64
	active   atomic.Int64 // when the last bytes passed, in Unix nanoseconds
	complete atomic.Bool  // the copy has its snapshot
}

func (m *meter) begin() {
	m.bytes.Store(0)
	m.complete.Store(false)
}

// of returns the copied part of size bytes.
func (m *meter) of(size uint64) uint64 {
	if m.complete.Load() {
		return size
	}
	return min(m.bytes.Load(), size)
}

func (m *meter) idle() time.Duration { return time.Since(time.Unix(0, m.active.Load())) }

func (m *meter) count(n int, err error) (int, error) {
	if n > 0 {
		m.bytes.Add(uint64(n))
		m.active.Store(time.Now().UnixNano())
	}
	return n, err
}

type metered struct {
	net.Conn
	meter *meter
}

func (c *metered) Read(p []byte) (int, error)  { return c.meter.count(c.Conn.Read(p)) }
func (c *metered) Write(p []byte) (int, error) { return c.meter.count(c.Conn.Write(p)) }
