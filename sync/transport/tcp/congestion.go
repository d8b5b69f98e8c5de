package tcp

import (
	"net"
	"sync/atomic"
	"time"

	"petiole/sync/transport"
	"petiole/sync/transport/tcp/pace"
)

// Names of congestion controls. Any user may choose BBR once the kernel has loaded the module tcp_bbr, and Reno always.
const (
	bbr  = "bbr"
	reno = "reno"
)

// maxUnsent bounds the bytes that wait in a socket.
const maxUnsent = 4 * maxRecord

// congestion gives a socket the congestion control BBR, and applies the decisions of a [pace.Pacer].
type congestion struct {
	sock    net.Conn      // the system's
	control atomic.Uint32 // a transport.Control
	repair  atomic.Int64  // a time.Duration

	// Only the goroutine that writes uses these.
	lossBased string // the congestion control with which the socket yields; "" if the system has refused BBR
	pacer     pace.Pacer
	setting   pace.Setting
	sampled   time.Time
}

// start asks for BBR. sock must be connected, because a route's congestion control replaces an earlier choice.
func (c *congestion) start(sock net.Conn) {
	if m, ok := sock.(*metered); ok {
		sock = m.Conn
	}
	c.sock = sock
	limitUnsent(sock, maxUnsent)
	usual := congestionControl(sock)
	if !setCongestionControl(sock, bbr) {
		return
	}
	c.control.Store(uint32(transport.BBR))
	c.lossBased = usual
	if usual == bbr {
		c.lossBased = reno
	}
}

// path returns the socket's state. Any goroutine may call it.
func (c *congestion) path() transport.Path {
	p := sample(c.sock).Path
	p.Control = transport.Control(c.control.Load())
	return p
}

// awaitRoom waits until the socket needs another record, and returns the size that this may have.
func (c *congestion) awaitRoom() int {
	if c.lossBased == "" {
		return maxRecord
	}
	if time.Since(c.sampled) >= pace.Every {
		s := sample(c.sock)
		c.sampled = s.At
		c.apply(c.pacer.Observe(s))
	}
	unsent := c.setting.Unsent
	if unsent == 0 || unsent >= maxUnsent {
		return maxRecord
	}
	awaitWritable(c.sock)
	return min(unsent, maxRecord)
}

// apply changes the socket's options.
func (c *congestion) apply(next pace.Setting) {
	if next.Yield != c.setting.Yield {
		name, control := bbr, transport.BBR
		if next.Yield {
			name, control = c.lossBased, transport.Yielding
		}
		if setCongestionControl(c.sock, name) {
			c.control.Store(uint32(control))
		}
	}
	if next.MaxRate != c.setting.MaxRate {
		limitRate(c.sock, next.MaxRate)
	}
	if next.Unsent != c.setting.Unsent {
		limitUnsent(c.sock, min(2*next.Unsent, maxUnsent)) // awaitWritable waits for half of it
	}
	c.repair.Store(int64(next.Repair))
	c.setting = next
}
