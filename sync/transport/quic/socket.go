package quic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"syscall"

	"golang.org/x/net/ipv4"

	"petiole/sync/transport"
)

// wantBuffer is the desired size of a socket's receive and send buffers, in bytes. It is the size
// that quic-go requests.
const wantBuffer = 7 << 20

// quietQUIC disables quic-go's buffer warning on standard error. logBuffers logs it instead.
var quietQUIC = sync.OnceFunc(func() {
	const name = "QUIC_GO_DISABLE_RECEIVE_BUFFER_WARNING"
	if _, set := os.LookupEnv(name); !set {
		_ = os.Setenv(name, "true") // it fails for malformed names only
	}
})

// logBuffers logs that the system gives a socket smaller buffers than wanted.
func logBuffers(log *slog.Logger, level slog.Level, conn net.PacketConn) {
	sock, ok := conn.(*net.UDPConn)
	if !ok || log == nil {
		return
	}
	receive, send, ok := buffers(sock)
	if !ok || receive >= wantBuffer && send >= wantBuffer {
		return
	}
	log.Log(context.Background(), level, "the system's UDP buffers are small, so bursts lose packets that must be resent; raise their limits",
		"receive", receive, "send", send, "want", wantBuffer,
		"remedy", fmt.Sprintf("sysctl -w net.core.rmem_max=%d net.core.wmem_max=%[1]d", wantBuffer))
}

// watch returns a socket that counts its traffic, and that applies o.Sparing and o.Answered.
// Simulated sockets ignore o.Answered.
func (c *Transport) watch(sock net.PacketConn, peer netip.AddrPort, o *transport.Options) net.PacketConn {
	w := &watcher{count: c.Count, header: 20 + 8, sparing: o.Sparing, port: int(peer.Port())}
	if networkOf(peer) == "udp6" {
		w.header = 40 + 8
	}
	udp, isUDP := sock.(*net.UDPConn)
	if isUDP && o.Answered != nil {
		w.first = &firstPacket{answered: o.Answered}
	} else if !isUDP && c.Count == nil && !o.Sparing {
		return sock
	}
	if !isUDP {
		return &watchedSocket{sock, w}
	}
	return newWatchedUDP(udp, w)
}

// watcher is told of each read and write of a socket.
type watcher struct {
	count   func(sent, received int) // may be nil
	header  int                      // bytes of a datagram's IP and UDP headers
	first   *firstPacket             // may be nil
	sparing bool                     // see withholds
	port    int                      // the peer's; 0 for a listener

	sent, answered atomic.Bool // a packet has left, which only withholds records; a packet has arrived
}

// firstPacket calls [transport.Options.Answered] once.
type firstPacket struct {
	once     sync.Once
	answered func(crowded bool) bool
	goOn     bool
}

// accepts reports whether the dial goes on, now that packet has arrived.
func (f *firstPacket) accepts(packet []byte) bool {
	if f == nil {
		return true
	}
	f.once.Do(func() { f.goOn = f.answered(isRetry(packet)) })
	return f.goOn
}

// isRetry reports whether packet has the type Retry (RFC 9000, section 17.2.5), with which a crowded
// listener answers.
func isRetry(packet []byte) bool { return len(packet) > 0 && packet[0]&0xb0 == 0xb0 }

// withholds reports whether the next packet must not leave. A sparing socket sends only one until a packet
// arrives. The peer acknowledges even a part of TLS's first message, and QUIC then repeats the rest.
func (w *watcher) withholds() bool { return w.sparing && !w.answered.Load() && w.sent.Swap(true) }

// isLoss reports whether a failed write counts as a lost packet. quic-go would end the connection, but a
// machine has no route for a moment when its address changes. If the failure lasts, the connection times
// out, and the next dial reports it. quic-go needs to see EIO, which turns segmentation offload off.
func (w *watcher) isLoss(err error) bool {
	return err != nil && w.answered.Load() && !errors.Is(err, net.ErrClosed) && !errors.Is(err, syscall.EIO)
}

// wrote counts a write. With segmentation offload it holds several datagrams, as its control messages say.
func (w *watcher) wrote(n int, control []byte) {
	if w.count != nil && n > 0 {
		size, _, _ := datagramSize(control)
		w.count(n+(1+(n-1)/cmp.Or(size, n))*w.header, 0)
	}
}

// isStray reports whether a datagram is not the peer's. It looks only at the port, because a hub with several
// addresses may answer from another.
func (w *watcher) isStray(from net.Addr) bool {
	a, ok := from.(*net.UDPAddr)
	return ok && w.port != 0 && a.Port != w.port
}

// read counts n bytes in the given number of the peer's datagrams, of which first is the first. It fails if the
// dial has been given up.
func (w *watcher) read(first []byte, n, datagrams int) error {
	if w.count != nil {
		w.count(0, n+datagrams*w.header)
	}
	w.answered.Store(true)
	if !w.first.accepts(first) {
		return net.ErrClosed
	}
	return nil
}

// watchedSocket watches the calls that every socket has.
type watchedSocket struct {
	net.PacketConn
	*watcher
}

// ReadFrom implements [net.PacketConn].
func (s *watchedSocket) ReadFrom(p []byte) (int, net.Addr, error) {
	n, addr, err := s.PacketConn.ReadFrom(p)
	if err == nil && !s.isStray(addr) {
		err = s.read(p[:n], n, 1)
	}
	return n, addr, err
}

// WriteTo implements [net.PacketConn].
func (s *watchedSocket) WriteTo(p []byte, addr net.Addr) (int, error) {
	if s.withholds() {
		return len(p), nil
	}
	n, err := s.PacketConn.WriteTo(p, addr)
	if s.isLoss(err) {
		return len(p), nil
	}
	s.wrote(n, nil)
	return n, err
}

// watchedUDP also watches the faster calls that quic-go uses where the operating system has them.
type watchedUDP struct {
	*net.UDPConn
	batch *batchReader
	plain watchedSocket
}

func newWatchedUDP(sock *net.UDPConn, w *watcher) *watchedUDP {
	return &watchedUDP{sock, newBatchReader(sock), watchedSocket{sock, w}}
}

// ReadFrom implements [net.PacketConn].
func (s *watchedUDP) ReadFrom(p []byte) (int, net.Addr, error) { return s.plain.ReadFrom(p) }

// WriteTo implements [net.PacketConn].
func (s *watchedUDP) WriteTo(p []byte, addr net.Addr) (int, error) { return s.plain.WriteTo(p, addr) }

// ReadBatch reads several packets.
func (s *watchedUDP) ReadBatch(ms []ipv4.Message, flags int) (int, error) {
	n, err := s.batch.read(ms, flags)
	if err != nil {
		return n, err
	}
	var first []byte
	size, datagrams := 0, 0
	for i := n - 1; i >= 0; i-- {
		if m := &ms[i]; !s.plain.isStray(m.Addr) {
			first, size, datagrams = m.Buffers[0][:m.N], size+m.N, datagrams+1
		}
	}
	if datagrams == 0 {
		return n, nil
	}
	if err := s.plain.read(first, size, datagrams); err != nil {
		return 0, err
	}
	return n, nil
}

// WriteMsgUDP writes one packet, or several with segmentation offload.
func (s *watchedUDP) WriteMsgUDP(p, oob []byte, addr *net.UDPAddr) (n, oobn int, err error) {
	if s.plain.withholds() {
		return len(p), len(oob), nil
	}
	n, oobn, err = s.UDPConn.WriteMsgUDP(p, oob, addr)
	if s.plain.isLoss(err) {
		return len(p), len(oob), nil
	}
	s.plain.wrote(n, oob)
	return n, oobn, err
}
