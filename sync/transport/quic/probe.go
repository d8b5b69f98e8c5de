package quic

import (
	"context"
	"encoding/binary"
	"math"
	"net"
	"sync/atomic"
	"time"

	quicgo "github.com/quic-go/quic-go"
)

// Probes share the connection's sockets, but are no QUIC packets: their first two bits are 0 (RFC 9443).
// The hub returns each probe unchanged, and at most one small one later.
//
//	probe = kind | token | padding
//
// The token comes from the TLS secret. An observer can repeat a probe, which at worst causes a dial.

// Kinds of probe. A small one carries the edge's verdict.
const (
	probeLarge byte = 4 + iota
	probeWide
	probeNarrow
	probeNudge // from the hub
	probeAsk   // its padding is a delay: two bytes of milliseconds
	probeLater // from the hub, after that delay
)

const (
	smallProbe = 1 + len(token{}) // bytes
	probeTries = 6
	probePause = 400 * time.Millisecond
)

type token [16]byte

// probes is a connection's part of [transport.Prober].
type probes struct {
	token  token
	socket *quicgo.Transport
	narrow atomic.Bool
	later  *time.Timer // sends probeLater; only the listener's readProbes uses it

	// Only the dialing end has these.
	nudged, large chan struct{}
	small         atomic.Int32 // small probes that have returned
	first, second atomic.Bool  // see Later
}

func newConn(qc *quicgo.Conn, socket *quicgo.Transport) *conn {
	c := &conn{Conn: qc, socket: socket}
	state := qc.ConnectionState().TLS
	secret, _ := state.ExportKeyingMaterial("EXPORTER-petiole-probe-v1", nil, len(c.token)) // cannot fail after a handshake of TLS 1.3
	copy(c.token[:], secret)
	return c
}

// readProbes calls handle for each probe, until the transport closes.
func readProbes(t *quicgo.Transport, handle func(p []byte, from net.Addr, of token)) {
	for buf := make([]byte, packetSize); ; {
		n, from, err := t.ReadNonQUICPacket(context.Background(), buf)
		if err != nil {
			return
		}
		if n >= smallProbe {
			handle(buf[:n], from, token(buf[1:]))
		}
	}
}

// onProbe handles a probe at the dialing end.
func (c *conn) onProbe(p []byte, _ net.Addr, of token) {
	var signal chan struct{}
	switch {
	case of != c.token:
	case p[0] == probeNudge:
		signal = c.nudged
	case p[0] == probeAsk:
		c.first.Store(true)
	case p[0] == probeLater:
		c.second.Store(true)
	case len(p) == packetSize:
		signal = c.large
	default:
		c.small.Add(1)
	}
	select {
	case signal <- struct{}{}:
	default:
	}
}

// onProbe handles a probe at the listening end.
func (l *listener) onProbe(p []byte, from net.Addr, of token) {
	known, _ := l.conns.Load(of)
	c, ok := known.(*conn)
	if !ok || from.String() != c.RemoteAddr().String() {
		return
	}
	if p[0] == probeWide || p[0] == probeNarrow {
		c.narrow.Store(p[0] == probeNarrow)
	}
	if p[0] == probeAsk && len(p) >= smallProbe+2 {
		if c.later != nil {
			c.later.Stop()
		}
		c.later = time.AfterFunc(time.Duration(binary.BigEndian.Uint16(p[smallProbe:]))*time.Millisecond, func() {
			if c.Err() == nil {
				c.sendProbe(probeLater, smallProbe)
			}
		})
	}
	c.send(p)
}

func (c *conn) newProbe(kind byte, size int) []byte {
	p := make([]byte, size)
	p[0] = kind
	copy(p[1:], c.token[:])
	return p
}

func (c *conn) sendProbe(kind byte, size int) { c.send(c.newProbe(kind, size)) }

func (c *conn) AskLater(d time.Duration) {
	c.first.Store(false)
	c.second.Store(false)
	c.send(binary.BigEndian.AppendUint16(c.newProbe(probeAsk, smallProbe), uint16(min(d.Milliseconds(), math.MaxUint16))))
}

func (c *conn) Later() (first, second bool) { return c.first.Load(), c.second.Load() }

func (c *conn) sendVerdict() {
	if c.Narrow() {
		c.sendProbe(probeNarrow, smallProbe)
	} else {
		c.sendProbe(probeWide, smallProbe)
	}
}

func (c *conn) Narrow() bool            { return c.narrow.Load() }
func (c *conn) Nudge()                  { c.sendProbe(probeNudge, smallProbe) }
func (c *conn) Nudged() <-chan struct{} { return c.nudged }

// Probe sends pairs of a large and a small probe. The path is narrow if half of the small ones return,
// and no large one.
func (c *conn) Probe(ctx context.Context) {
	select {
	case <-c.large: // of an earlier call
	default:
	}
	c.small.Store(0)
	was, tries, rtt := c.Narrow(), probeTries, c.Stats().RTT
	if was {
		tries = 2
	}
	passed := false
	for i := 1; i <= tries && !passed; i++ {
		c.sendProbe(probeLarge, packetSize)
		c.sendVerdict()
		wait := max(probePause, rtt/2)
		if i == tries {
			wait += 2 * rtt
		}
		select {
		case <-c.large:
			passed = true
		case <-time.After(wait):
		case <-ctx.Done():
			return
		}
	}
	c.narrow.Store(!passed && (was || c.small.Load() >= probeTries/2))
	if c.Narrow() != was {
		c.sendVerdict()
		c.sendVerdict()
	}
}
