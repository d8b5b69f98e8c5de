package quic

import (
	"bytes"
	"context"
	"crypto/rand"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	quicgo "github.com/quic-go/quic-go"
	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"

	"petiole/internal/testkit/testwait"
	"petiole/internal/testkit/udprelay"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/transport"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// relayed connects an edge through a relay, and counts the large packets. transfer sends bytes to the hub.
func relayed(t *testing.T) (edge *conn, hub transport.Conn, relay *udprelay.Relay, large *atomic.Int64, transfer func(meanwhile func())) {
	ctx, cancel := context.WithTimeout(t.Context(), testwait.Patience)
	t.Cleanup(cancel)
	certs := must(auth.LoadCertificates(&auth.ServerTLS{Dir: t.TempDir()}, false, slog.New(slog.DiscardHandler)))
	o := transport.Options{TLS: certs.Config(), Key: certs.Key, Handshake: testwait.Patience, Idle: testwait.Patience}
	ln := must(new(Transport).Listen("127.0.0.1:0", o))
	t.Cleanup(func() { ln.Close() })
	relay = must(udprelay.New(ln.Addr().String()))
	t.Cleanup(func() { relay.Close() })
	large = new(atomic.Int64)
	count := func(size int) {
		if size > packetSize {
			large.Add(1)
		}
	}
	relay.OnUp(count)
	relay.OnDown(count)
	o.TLS = must(auth.ClientConfig(&auth.ClientTLS{Pinned: certs.Fingerprint()}, "quic://"+relay.Addr(), "127.0.0.1"))
	edge = must(new(Transport).Dial(ctx, netip.MustParseAddrPort(relay.Addr()), o)).(*conn)
	t.Cleanup(func() { edge.Close(&frame.Error{}) })
	hub = must(ln.Accept(ctx))
	edge.sizer.running.Store(true) // the test decides, and not the machine's speed

	out := must(edge.OpenLane(ctx))
	must(out.Write([]byte{0}))
	in := must(hub.AcceptLane(ctx))
	must(in.Read(make([]byte, 1)))
	transfer = func(meanwhile func()) {
		t.Helper()
		sent, got := make([]byte, 30_000), make([]byte, 30_000)
		rand.Read(sent)
		go out.Write(sent)
		meanwhile()
		if _, err := io.ReadFull(in, got); err != nil || !bytes.Equal(got, sent) {
			t.Fatalf("the bytes have not arrived: %v", err)
		}
	}
	return edge, hub, relay, large, transfer
}

// mutedSocket loses what it sends while muted is set.
type mutedSocket struct {
	net.PacketConn
	muted atomic.Bool
	lost  atomic.Int32
}

func (s *mutedSocket) WriteTo(p []byte, to net.Addr) (int, error) {
	if s.muted.Load() {
		s.lost.Add(1)
		return len(p), nil
	}
	return s.PacketConn.WriteTo(p, to)
}

// A connection whose large packets are dropped cannot validate a path. So it must not send any before.
func TestPacketsStaySmallWithoutAWayBack(t *testing.T) {
	edge, _, _, large, transfer := relayed(t)
	back, dialed := &mutedSocket{PacketConn: must(net.ListenPacket("udp4", "127.0.0.1:0"))}, edge.transport
	defer func() { _ = closeTransport(dialed) }()
	back.muted.Store(true)
	edge.transport = &quicgo.Transport{Conn: back, ConnectionIDLength: dialed.ConnectionIDLength}
	enlarged := make(chan error, 1)
	go func() { enlarged <- edge.sizer.enlarge(testwait.Patience) }()
	testwait.Until(t, "two lost validations", func() bool {
		transfer(func() {})
		return back.lost.Load() >= 2
	})
	if n := large.Load(); n > 0 {
		t.Errorf("%d large packets have left", n)
	}
	back.muted.Store(false)
	if err := <-enlarged; err != nil {
		t.Fatal(err)
	}
	testwait.Until(t, "large packets", func() bool {
		transfer(func() {})
		return large.Load() > 50
	})
}

// Packets are small until the edge enlarges them. The connection survives when the path then drops the
// large ones without a word, and can enlarge them again.
func TestLargePacketsSurviveAShrinkingMTU(t *testing.T) {
	edge, hub, relay, large, transfer := relayed(t)
	for range 30 {
		transfer(func() {})
	}
	if large.Load() > 0 {
		t.Fatal("quic-go has searched for the MTU by itself, which costs idle links bytes")
	}
	first := hub.RemoteAddr().String()
	for range 3 {
		relay.SetMTU(0)
		large.Store(0)
		if err := edge.sizer.enlarge(testwait.Patience); err != nil {
			t.Fatal(err)
		}
		testwait.Until(t, "large packets", func() bool {
			transfer(func() {})
			return large.Load() > 50
		})
		_, _, before := relay.Counts()
		relay.SetMTU(packetSize)
		transfer(func() {
			testwait.Until(t, "a dropped packet", func() bool {
				_, _, dropped := relay.Counts()
				return dropped > before
			})
			edge.sizer.shrinkWhenSlow()
		})
		testwait.Until(t, "the hub to follow", func() bool {
			transfer(func() {})
			return hub.RemoteAddr().String() == first
		})
	}
	if err := edge.sizer.enlarge(testwait.Patience); err != nil { // the search finds nothing now, and Close must work on this path too
		t.Fatal(err)
	}
	for range 10 {
		transfer(func() {})
	}
	edge.Close(&frame.Error{})
	edge.sizer.shrinkWhenSlow()
	<-hub.Context().Done()
	if transport.KindOf(hub.Err()) != transport.ClosedByPeer {
		t.Errorf("the hub has not heard of the end: %v", hub.Err())
	}
}

func TestIsFast(t *testing.T) {
	before := quicgo.ConnectionStats{BytesSent: 1000, BytesLost: 100}
	for after, want := range map[quicgo.ConnectionStats]bool{
		before: false,
		{BytesSent: 2 * fastBytes, BytesLost: 200}:       true,
		{BytesSent: 2 * fastBytes}:                       true, // a loss has proved false
		{BytesSent: 2 * fastBytes, BytesLost: fastBytes}: false,
		{BytesSent: 2 * fastBytes, MinRTT: 2 * fastRTT}:  false,
	} {
		if got := isFast(&before, &after); got != want {
			t.Errorf("%+v: fast is %v", after, got)
		}
	}
}

// With offload or without, a reader gets the same datagrams and control messages.
func TestOffload(t *testing.T) {
	local := &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)}
	from, to := must(net.ListenUDP("udp4", local)), must(net.ListenUDP("udp4", local))
	defer from.Close()
	defer to.Close()
	const size = 100
	if !setOption(from, unix.IPPROTO_UDP, unix.UDP_SEGMENT, size) || !setOption(to, unix.IPPROTO_IP, unix.IP_RECVTOS, 1) {
		t.Skip("the system has no segmentation offload")
	}
	to.SetReadDeadline(time.Now().Add(testwait.Patience))
	r, ms := newBatchReader(to), make([]ipv4.Message, 4)
	for i := range ms {
		ms[i] = ipv4.Message{Buffers: [][]byte{make([]byte, packetSize)}, OOB: make([]byte, controlSize)}
	}
	for round := range 2 * offloadAfter {
		data := make([]byte, 1+round*25)
		rand.Read(data)
		must(from.WriteTo(data, to.LocalAddr()))
		for want := slices.Collect(slices.Chunk(data, size)); len(want) > 0; {
			for _, m := range ms[:must(r.read(ms, 0))] {
				if !bytes.Equal(m.Buffers[0][:m.N], want[0]) || m.NN != unix.CmsgSpace(1) || m.Addr.String() != from.LocalAddr().String() {
					t.Fatalf("round %d: %d bytes and %d of control from %v, want %d", round, m.N, m.NN, m.Addr, len(want[0]))
				}
				want = want[1:]
			}
		}
	}
	if r.joined == nil && joinDatagrams(to) {
		t.Error("a busy socket has no offload")
	}
}
