package link

import (
	"context"
	"errors"
	"net"
	"sync"

	"golang.org/x/net/ipv4"
)

// After an outage each edge has about ten attempts under way. A hub that shook hands with all
// would fall behind, and the edges would start more. So a busy hub answers with QUIC's Retry,
// which is cheap, and the first attempt that hears anything cancels the others.

// errOvertaken ends an attempt because the hub answered another one first.
var errOvertaken = errors.New("another attempt was faster")

// rivals are the unanswered attempts to one target. The zero value is ready.
type rivals struct {
	mu      sync.Mutex
	waiting map[context.Context]context.CancelCauseFunc
}

// enter adds an attempt until its context ends.
func (r *rivals) enter(ctx context.Context, cancel context.CancelCauseFunc) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.waiting == nil {
		r.waiting = map[context.Context]context.CancelCauseFunc{}
	}
	r.waiting[ctx] = cancel
	context.AfterFunc(ctx, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.waiting, ctx)
	})
}

// win cancels the other unanswered attempts, or returns why this one has ended. Later
// attempts cannot cancel a winner.
func (r *rivals) win(ctx context.Context) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := context.Cause(ctx); err != nil {
		return err
	}
	delete(r.waiting, ctx)
	for _, cancel := range r.waiting {
		cancel(errOvertaken)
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
