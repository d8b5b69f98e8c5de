package quic

import (
	"context"
	"crypto/rand"
	"errors"
	"net"
	"net/netip"
	"time"

	"petiole/internal/base/network"
	"petiole/sync/transport"
)

// A knock looks like a packet of a connection that the listener does not know. The listener answers
// with a stateless reset (RFC 9000, section 10.3), so every version of the hub answers it.
const (
	knockSize = 43 // the smallest packet that gets a reset
	resetSize = 42
	icmpSize  = 2*(20+8) + knockSize // on the wire: the error that quotes a knock
)

// Knock implements [transport.Knocker].
func (c *Transport) Knock(ctx context.Context, addr netip.AddrPort, n int, interval time.Duration) bool {
	// A connected socket reports ICMP errors, which cost more than the knocks do.
	sock, err := network.Or(c.Network).DialPacket(addr)
	if err != nil {
		return false
	}
	sock = c.watch(sock, addr, &transport.Options{})
	defer func() { _ = sock.Close() }() // ignore the error: nothing is lost
	answered, errorsLeft := make(chan struct{}), n
	go func() {
		for buf := make([]byte, knockSize); ; {
			size, _, err := sock.ReadFrom(buf)
			switch {
			case err == nil && size == resetSize:
				close(answered)
				return
			case err == nil:
			case errors.Is(err, net.ErrClosed), errorsLeft == 0:
				return
			case c.Count != nil:
				c.Count(0, icmpSize)
				fallthrough
			default:
				errorsLeft--
			}
		}
	}()
	for knock := make([]byte, knockSize); ; n-- {
		var next <-chan time.Time
		if n > 0 {
			rand.Read(knock)
			knock[0] = knock[0]&0x3f | 0x40                           // a short header
			_, _ = sock.WriteTo(knock, net.UDPAddrFromAddrPort(addr)) // ignore the error: a dial reports it
			next = time.After(interval)
		}
		select {
		case <-answered:
			return true
		case <-ctx.Done():
			return false
		case <-next:
		}
	}
}
