package link

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/net/ipv4"
)

// After an outage each edge has about ten attempts under way. A hub that shook hands with all
// would fall behind, and the edges would start more. So a busy hub answers with QUIC's Retry,
// which is cheap, and the first attempt that hears anything cancels the others.

// errOvertaken ends an attempt because the hub answered another one first.
var errOvertaken = errors.New("another attempt was faster")

// rivals are the attempts to one target. Only those to the same address compete: a name may
// stand for several hubs or routes, of which one answers and then stalls. The zero value is ready.
type rivals struct {
	mu      sync.Mutex
	running map[context.Context]*rival
}

// rival is one attempt.
type rival struct {
	addr     netip.AddrPort
	cancel   context.CancelCauseFunc
	answered time.Time // zero: not yet
}

// enter adds an attempt until its context ends. It refuses while a handshake with that
// address is under way and younger than patience.
func (r *rivals) enter(ctx context.Context, cancel context.CancelCauseFunc, addr netip.AddrPort, patience time.Duration) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for c, other := range r.running {
		if other.addr == addr && c.Err() == nil && time.Since(other.answered) < patience {
			return false
		}
	}
	if r.running == nil {
		r.running = map[context.Context]*rival{}
	}
	r.running[ctx] = &rival{addr: addr, cancel: cancel}
	context.AfterFunc(ctx, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.running, ctx)
	})
	return true
}

// win cancels the unanswered attempts to the same address, or returns why this one has ended.
// Later attempts cannot cancel a winner.
func (r *rivals) win(ctx context.Context) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := context.Cause(ctx); err != nil {
		return err
	}
	winner := r.running[ctx]
	winner.answered = time.Now()
	for _, other := range r.running {
		if other.addr == winner.addr && other.answered.IsZero() {
			other.cancel(errOvertaken)
		}
	}
	return nil
}

// onFirstPacket returns a socket that calls fn before it hands over its first packet. If fn
// returns false, reading fails. Simulated sockets are returned as they are.
func onFirstPacket(sock net.PacketConn, fn func() bool) net.PacketConn {
	udp, ok := sock.(*net.UDPConn)
	if !ok {
		return sock
	}
	return &watchedSocket{UDPConn: udp, batch: ipv4.NewPacketConn(udp), first: sync.OnceValue(fn)}
}

// watchedSocket has both methods by which quic-go reads, depending on the system.
type watchedSocket struct {
	*net.UDPConn
	batch *ipv4.PacketConn // serves IPv6, too
	first func() bool
}

// ReadBatch reads several packets.
func (s *watchedSocket) ReadBatch(ms []ipv4.Message, flags int) (int, error) {
	n, err := s.batch.ReadBatch(ms, flags)
	if err == nil && !s.first() {
		return 0, net.ErrClosed
	}
	return n, err
}

// ReadFrom implements [net.PacketConn].
func (s *watchedSocket) ReadFrom(p []byte) (int, net.Addr, error) {
	n, addr, err := s.UDPConn.ReadFrom(p)
	if err == nil && !s.first() {
		return 0, nil, net.ErrClosed
	}
	return n, addr, err
}
