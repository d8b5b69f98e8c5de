package quic

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"sync"

	"golang.org/x/net/ipv4"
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

// onFirstPacket returns a socket that calls fn before it hands over its first packet. If fn
// returns false, reading fails. Simulated sockets are returned as they are.
func onFirstPacket(sock net.PacketConn, fn func() bool) net.PacketConn {
	udp, ok := sock.(*net.UDPConn)
	if !ok || fn == nil {
		return sock
	}
	return &watchedSocket{UDPConn: udp, batch: ipv4.NewPacketConn(udp), first: sync.OnceValue(fn)}
}

// watchedSocket detects the first packet that a socket receives. It overrides both ReadBatch and
// ReadFrom, because quic-go uses one or the other depending on the operating system.
type watchedSocket struct {
	*net.UDPConn
	batch *ipv4.PacketConn // reads several packets at once; despite its package it works for IPv6 too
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
