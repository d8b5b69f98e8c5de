package quic

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/netip"
	"sync/atomic"
	"time"

	quicgo "github.com/quic-go/quic-go"

	"petiole/internal/base/retry"
	"petiole/sync/frame"
	"petiole/sync/transport"
)

// quic-go can search for the largest packet that a path carries. But it searches on idle connections too,
// and it never notices that the MTU has shrunk: only a change of the path resets the size. So an edge's
// first socket does not search. While the connection sends fast, it migrates to a second one that does
// (RFC 9000, section 9). A shrunken MTU ends the speed, and the connection returns to the first.
//
// Every version of the hub follows. Its own packets stay small, because only the dialing end can migrate.

const (
	measureAfter = 4 << 20 // the bytes written to lanes between two looks at the speed
	fastPeriod   = 200 * time.Millisecond
	fastBytes    = 512 << 10 // in that period: about 20 Mbit/s

	// A change of the path restarts congestion control, which takes several round trips. These bound the cost.
	fastRTT   = 30 * time.Millisecond
	smallTime = 10 * time.Second // the least time with small packets after large ones

	validateTime = 10 * time.Second // for the hub's answer on a path
)

// isFast reports whether large packets are worth it, from the statistics before and after a fastPeriod.
func isFast(before, after *quicgo.ConnectionStats) bool {
	sent, lost := after.BytesSent-before.BytesSent, after.BytesLost-min(before.BytesLost, after.BytesLost)
	return sent >= fastBytes && lost < sent/8 && after.MinRTT <= fastRTT
}

// packetSizer chooses between small and large packets for a dialed connection.
type packetSizer struct {
	c       *conn
	open    func(*sizeGate) (*quicgo.Transport, error) // opens the second socket
	gate    sizeGate
	written atomic.Uint64
	running atomic.Bool

	// Only run uses these. They are nil until they are needed.
	second       *quicgo.Transport
	small, large *quicgo.Path
}

// wrote counts the bytes of a write to a lane. s may be nil.
func (s *packetSizer) wrote(n int) {
	if s == nil {
		return
	}
	total := s.written.Add(uint64(n))
	if total%measureAfter < uint64(n) && s.running.CompareAndSwap(false, true) {
		go s.run()
	}
}

// run uses large packets for as long as the connection is fast.
func (s *packetSizer) run() {
	defer s.running.Store(false)
	if !s.staysFast() {
		return
	}
	if s.enlarge(validateTime) == nil { // otherwise the packets stay small
		s.shrinkWhenSlow()
	}
	retry.Sleep(s.c.Context(), smallTime)
}

// staysFast watches the connection for one period.
func (s *packetSizer) staysFast() bool {
	before := s.c.ConnectionStats()
	retry.Sleep(s.c.Context(), fastPeriod)
	after := s.c.ConnectionStats()
	return isFast(&before, &after)
}

// enlarge migrates to the second socket. It fails if that does not reach the same node of the hub.
func (s *packetSizer) enlarge(patience time.Duration) (err error) {
	if s.second == nil {
		t, err := s.open(&s.gate)
		if err != nil {
			return err
		}
		s.second = t
		context.AfterFunc(s.c.Context(), func() { _ = closeTransport(t) }) // ignore the error: the connection has ended
	}
	s.large, err = s.validate(s.second, patience)
	if err != nil {
		return err
	}
	if err := s.large.Switch(); err != nil || s.small != nil {
		return err
	}
	// Validate the way back now, because a connection that loses all packets has no room for that. The
	// hub does not answer for the address that it currently uses, so this could not come earlier.
	s.small, err = s.validate(s.c.transport, patience)
	if err != nil {
		s.c.Close(&frame.Error{Text: "the hub has not answered on the edge's first UDP port while the edge used a second"})
		return err
	}
	s.gate.open.Store(true)
	return s.large.Switch() // restarts the search, whose probes the gate has dropped
}

// validate returns a path on which the hub has answered.
func (s *packetSizer) validate(t *quicgo.Transport, patience time.Duration) (*quicgo.Path, error) {
	ctx, cancel := context.WithTimeout(s.c.Context(), patience)
	defer cancel()
	p, err := s.c.AddPath(t)
	if err != nil {
		return nil, err
	}
	if err := p.Probe(ctx); err != nil {
		return nil, errors.Join(err, p.Close())
	}
	return p, nil
}

// shrinkWhenSlow returns to the first socket after the first slow period. QUIC then repeats what is under way.
func (s *packetSizer) shrinkWhenSlow() {
	for s.staysFast() {
		s.c.sendVerdict() // keeps the first socket's entry in NATs and load balancers
	}
	_ = s.small.Switch() // cannot fail: the path is validated, and is never closed
	_ = s.large.Close()  // cannot fail now; it also wakes quic-go, which Switch does not
}

// firstSocket keeps quic-go from searching for the MTU.
type firstSocket struct{ *watchedUDP }

// LocalAddr hides the address's type. quic-go searches only from a [*net.UDPAddr], and has no setting for
// a single path.
func (s firstSocket) LocalAddr() net.Addr { return struct{ net.Addr }{s.UDPConn.LocalAddr()} }

// sizeGate drops the probes of the search until the way back is validated. Packets stay small
// meanwhile, so a shrinking MTU cannot strand the connection on the second socket.
type sizeGate struct{ open atomic.Bool }

// drops reports whether a write with these control messages must not leave.
func (g *sizeGate) drops(p, control []byte) bool {
	if g.open.Load() {
		return false
	}
	size, _, _ := datagramSize(control)
	return cmp.Or(size, len(p)) > packetSize
}

// secondSocket sends the large packets.
type secondSocket struct {
	*watchedUDP
	gate *sizeGate
}

// WriteTo implements [net.PacketConn].
func (s secondSocket) WriteTo(p []byte, addr net.Addr) (int, error) {
	if s.gate.drops(p, nil) {
		return len(p), nil
	}
	return s.watchedUDP.WriteTo(p, addr)
}

// WriteMsgUDP writes one packet, or several with segmentation offload.
func (s secondSocket) WriteMsgUDP(p, oob []byte, addr *net.UDPAddr) (n, oobn int, err error) {
	if s.gate.drops(p, oob) {
		return len(p), len(oob), nil
	}
	return s.watchedUDP.WriteMsgUDP(p, oob, addr)
}

// openSecond opens the second socket of a connection to addr.
func (c *Transport) openSecond(addr netip.AddrPort, gate *sizeGate) (*quicgo.Transport, error) {
	t, err := c.transport(networkOf(addr), ":0")
	if err != nil {
		return nil, err
	}
	t.Conn = c.watch(t.Conn, addr, &transport.Options{})
	if udp, ok := t.Conn.(*watchedUDP); ok {
		t.Conn = secondSocket{udp, gate}
	}
	return t, nil
}
