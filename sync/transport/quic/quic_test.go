package quic

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	quicgo "github.com/quic-go/quic-go"

	"petiole/internal/testkit/testwait"
	"petiole/sync/frame"
	"petiole/sync/transport"
)

// Small buffers give one log line that names the setting, and nothing on standard error.
func TestSmallBuffersAreLogged(t *testing.T) {
	sock, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer sock.Close()
	if _, _, ok := buffers(sock); !ok {
		return // the sizes are unknown on this system
	}
	if err := errors.Join(sock.SetReadBuffer(10_000), sock.SetWriteBuffer(10_000)); err != nil {
		t.Fatal(err)
	}
	var log bytes.Buffer
	logBuffers(slog.New(slog.NewTextHandler(&log, nil)), slog.LevelWarn, sock)
	if strings.Count(log.String(), "sysctl -w net.core.rmem_max=7340032 net.core.wmem_max=7340032") != 1 {
		t.Errorf("log says %q", log.String())
	}
	quietQUIC()
	if os.Getenv("QUIC_GO_DISABLE_RECEIVE_BUFFER_WARNING") == "" {
		t.Error("quic-go writes to standard error")
	}
}

// A socket of the system reports failed writes only until the peer has answered, or when it is closed.
func TestFailedWrites(t *testing.T) {
	udp, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer udp.Close()
	sock, otherFamily := newWatchedUDP(udp, new(watcher)), &net.UDPAddr{IP: net.IPv6loopback, Port: 1}
	fails := func(to *net.UDPAddr) bool {
		_, _, err := sock.WriteMsgUDP([]byte{0}, nil, to)
		return err != nil
	}
	before := fails(otherFamily)
	sock.plain.answered.Store(true)
	after := fails(otherFamily)
	udp.Close()
	if closed := fails(udp.LocalAddr().(*net.UDPAddr)); !before || after || !closed {
		t.Errorf("a write fails before the answer: %v, after it: %v, when closed: %v", before, after, closed)
	}
}

func TestTranslate(t *testing.T) {
	for _, c := range []struct {
		err  error
		kind transport.Kind
		text string // expected in the explanation
	}{
		{&quicgo.ApplicationError{Remote: true, ErrorCode: 4, ErrorMessage: "who"}, transport.ClosedByPeer, "who (auth)"},
		{&quicgo.ApplicationError{ErrorCode: 4}, transport.Other, ""},
		{&quicgo.TransportError{ErrorCode: quicgo.InternalError, ErrorMessage: "sendmsg: network is unreachable"}, transport.Unsent, "network is unreachable"},
		{&net.OpError{Op: "write", Err: errors.New("no route")}, transport.Unsent, "no route"},
		{&quicgo.TransportError{Remote: true, ErrorCode: quicgo.InternalError, ErrorMessage: "x"}, transport.Refused, ""},
		{&quicgo.TransportError{Remote: true, ErrorCode: quicgo.ConnectionRefused}, transport.Busy, ""},
		{&quicgo.HandshakeTimeoutError{}, transport.HandshakeTimeout, ""},
		{&quicgo.IdleTimeoutError{}, transport.IdleTimeout, "nothing heard"},
		{&quicgo.StatelessResetError{}, transport.PeerRestarted, "was restarted"},
		{&quicgo.StreamError{}, transport.LaneCanceled, ""},
		{&quicgo.StreamError{Remote: true}, transport.LaneCanceledByPeer, ""},
	} {
		got := translate(c.err)
		if text := transport.Explain(got, "hub", time.Second).Error(); transport.KindOf(got) != c.kind || !errors.Is(got, c.err) || !strings.Contains(text, c.text) {
			t.Errorf("%v has kind %d and reads %q", c.err, transport.KindOf(got), text)
		}
	}
	if got := translate(io.EOF); got != io.EOF { // readers compare it directly
		t.Errorf("io.EOF becomes %v", got)
	}
}

// Options.Answered is called for the first packet of any kind, long before the handshake ends. If
// it returns false, the dial fails. Only a Retry packet says that the listener is crowded.
func TestAnswered(t *testing.T) {
	for firstByte, wantCrowded := range map[byte]bool{0: false, 0xc3: false, 0xe1: false, 0x7f: false, 0xf5: true} {
		hub, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
		if err != nil {
			t.Fatal(err)
		}
		defer hub.Close()
		go func() {
			if _, from, err := hub.ReadFrom(make([]byte, 2*packetSize)); err == nil {
				_, _ = hub.WriteTo([]byte{firstByte}, from) // ignore the error: if the write fails, the test times out
			}
		}()
		var calls atomic.Int32
		var crowded atomic.Bool
		_, err = new(Transport).Dial(t.Context(), netip.MustParseAddrPort(hub.LocalAddr().String()), transport.Options{
			TLS: &tls.Config{ServerName: "hub", NextProtos: []string{frame.ALPN}}, Handshake: testwait.Patience,
			Answered: func(c bool) bool { calls.Add(1); crowded.Store(c); return false },
		})
		if err == nil || transport.KindOf(err) == transport.HandshakeTimeout || calls.Load() != 1 || crowded.Load() != wantCrowded {
			t.Errorf("first byte %#x: %d calls, crowded %v, %v", firstByte, calls.Load(), crowded.Load(), err)
		}
	}
}

// Packets of another sender to the edge's port do not use its budget.
func TestStrayPacketsAreNotCounted(t *testing.T) {
	var socks [3]*net.UDPConn
	for i := range socks {
		var err error
		if socks[i], err = net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)}); err != nil {
			t.Fatal(err)
		}
		defer socks[i].Close()
	}
	edge, hub, total := socks[0], socks[1], 0
	c := &Transport{Count: func(_, received int) { total += received }}
	sock := c.watch(edge, hub.LocalAddr().(*net.UDPAddr).AddrPort(), &transport.Options{})
	for _, from := range socks[1:] {
		if _, err := from.WriteTo(make([]byte, 100), edge.LocalAddr()); err != nil {
			t.Fatal(err)
		}
		if _, _, err := sock.ReadFrom(make([]byte, 200)); err != nil {
			t.Fatal(err)
		}
	}
	if total != 128 {
		t.Errorf("%d bytes are counted, want 128", total)
	}
}
