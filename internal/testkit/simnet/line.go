package simnet

import (
	"math/rand/v2"
	"time"
)

// Line describes the bottleneck in one direction between two hosts. Connections and datagrams share
// it, and their IPv4, TCP and UDP headers count.
type Line struct {
	Rate int // bytes per second; 0: no limit
	// Queue is the longest wait for the line. A datagram that would wait longer is dropped; 0: no
	// limit. A connection's bytes always wait, as they would in its socket's buffer.
	Queue time.Duration
	// Loss is the share of packets that are lost. A connection's packet arrives a round trip late.
	Loss float64
}

// Sizes of packets, in bytes.
const (
	udpHeader  = 20 + 8
	tcpHeader  = 20 + 32
	tcpPayload = 1448
)

// SetLine sets the bottleneck in one direction.
func (n *Network) SetLine(from, to string, line Line) {
	n.update(func() {
		l := n.linkLocked(from, to)
		l.line, l.random = line, rand.New(rand.NewPCG(1, 2))
	})
}

// WireBytes returns the bytes that one host has sent to another, including headers.
func (n *Network) WireBytes(from, to string) int64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.linkLocked(from, to).wire
}

// Queued returns how long the bytes that one host has sent to another still occupy the line. A new rate
// does not speed them up.
func (n *Network) Queued(from, to string) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	return max(time.Until(n.linkLocked(from, to).free), 0)
}

// transmit queues a packet of that size. It returns when its last byte will have left, and whether
// it is then lost.
func (l *link) transmit(size int) (left time.Time, lost bool) {
	l.wire += int64(size)
	if now := time.Now(); l.free.Before(now) {
		l.free = now
	}
	if l.line.Rate > 0 {
		l.free = l.free.Add(time.Duration(size) * time.Second / time.Duration(l.line.Rate))
	}
	return l.free, l.line.Loss > 0 && l.random.Float64() < l.line.Loss
}

// full reports whether the line's queue has no room for a datagram.
func (l *link) full() bool { return l.line.Queue > 0 && time.Until(l.free) > l.line.Queue }
