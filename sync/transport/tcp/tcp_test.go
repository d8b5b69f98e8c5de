package tcp

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	mrand "math/rand/v2"
	"net"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/testkit/simnet"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/transport"
)

const (
	delay = 50 * time.Millisecond
	idle  = time.Minute
)

// rig is a listener on a simulated network.
type rig struct {
	*testing.T
	net    *simnet.Network
	ln     transport.Listener
	client transport.Options
}

func simulate(t *testing.T, test func(r *rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{T: t, net: simnet.New()}
		r.net.SetDelay(delay)
		certs, err := auth.LoadCertificates(&auth.ServerTLS{Dir: t.TempDir()}, false, slog.New(slog.DiscardHandler))
		r.check(err)
		r.client = transport.Options{TLS: certs.Config(), Handshake: 10 * time.Second, Idle: idle}
		r.ln, err = (&Transport{Network: r.net.Host("hub")}).Listen(":1", r.client)
		r.check(err)
		defer time.Sleep(2 * idle) // let the connections end
		defer r.ln.Close()
		r.client.KeepAlive = idle / 2
		r.client.TLS, err = auth.ClientConfig(&auth.ClientTLS{Pinned: certs.Fingerprint()}, "quic://hub", "hub")
		r.check(err)
		test(r)
	})
}

func (r *rig) check(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *rig) pair() (edge, hub transport.Conn) {
	r.Helper()
	edge, err := (&Transport{Network: r.net.Host("edge")}).Dial(r.Context(), r.ln.Addr().(*net.TCPAddr).AddrPort(), r.client)
	r.check(err)
	hub, err = r.ln.Accept(r.Context())
	r.check(err)
	return edge, hub
}

// lane opens a lane, and returns both ends.
func (r *rig) lane(from, to transport.Conn) (transport.SendLane, transport.ReceiveLane) {
	r.Helper()
	w, err := from.OpenLane(r.Context())
	r.check(err)
	_, err = w.Write([]byte{1})
	r.check(err)
	rd, err := to.AcceptLane(r.Context())
	r.check(err)
	_, err = rd.Read(make([]byte, 1))
	r.check(err)
	return w, rd
}

// Lanes in both directions carry their bytes intact, beside lanes that are not read.
func TestLanes(t *testing.T) {
	simulate(t, func(r *rig) {
		edge, hub := r.pair()
		a, _ := edge.Secret()
		if b, _ := hub.Secret(); len(a) == 0 || !bytes.Equal(a, b) || edge.Stats().RTT != 2*delay || hub.Stats().RTT != 2*delay {
			r.Errorf("secrets %x and %x, round trips %v and %v", a, b, edge.Stats().RTT, hub.Stats().RTT)
		}
		var wg sync.WaitGroup
		defer wg.Wait()
		for _, ends := range [][2]transport.Conn{{edge, hub}, {edge, hub}, {hub, edge}} {
			unread, _ := r.lane(ends[0], ends[1])
			go unread.Write(make([]byte, 4*initialWindow))
			w, rd := r.lane(ends[0], ends[1])
			sent := make([]byte, 1<<20)
			rand.Read(sent)
			wg.Go(func() {
				for rest := sent; len(rest) > 0; {
					n, err := w.Write(rest[:min(len(rest), 1<<mrand.IntN(18))])
					if rest = rest[n:]; err != nil {
						return
					}
				}
			})
			wg.Go(func() {
				got := make([]byte, len(sent))
				if _, err := io.ReadFull(rd, got); err != nil || !bytes.Equal(got, sent) {
					r.Errorf("the bytes differ (%v)", err)
				}
			})
		}
	})
}

// When the socket has room again, the most urgent lane sends first.
func TestUrgency(t *testing.T) {
	simulate(t, func(r *rig) {
		edge, hub := r.pair()
		var bulk []transport.SendLane
		for range 4 * simnet.Window / initialWindow {
			w, _ := r.lane(edge, hub)
			bulk = append(bulk, w)
		}
		w, rd := r.lane(edge, hub)
		w.SetUrgency(transport.UrgencyLive)
		for _, b := range bulk {
			go b.Write(make([]byte, initialWindow))
		}
		synctest.Wait()
		go w.Write([]byte{1})
		began := time.Now()
		_, err := rd.Read(make([]byte, 1))
		if took := time.Since(began); err != nil || took > 2*delay {
			r.Errorf("the urgent byte took %v (%v)", took, err)
		}
	})
}

// Either end cancels a lane, which frees its place.
func TestCancel(t *testing.T) {
	simulate(t, func(r *rig) {
		edge, hub := r.pair()
		w, rd := r.lane(edge, hub)
		w.Cancel()
		if _, err := rd.Read(make([]byte, 1)); transport.KindOf(err) != transport.LaneCanceledByPeer {
			r.Errorf("read: %v", err)
		}
		for range transport.MaxLanes {
			w, rd = r.lane(edge, hub)
		}
		rd.SetReadDeadline(time.Now().Add(time.Second))
		if _, err := rd.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
			r.Errorf("read: %v", err)
		}
		ctx, cancel := context.WithTimeout(r.Context(), time.Second)
		defer cancel()
		if _, err := edge.OpenLane(ctx); err == nil {
			r.Error("one lane too many")
		}
		rd.Cancel()
		if _, err := w.Write(make([]byte, 2*initialWindow)); transport.KindOf(err) != transport.LaneCanceledByPeer {
			r.Errorf("write: %v", err)
		}
		r.lane(edge, hub)
	})
}

// A write is acknowledged, pings keep an idle connection, and its end has a cause at both ends.
func TestLifetime(t *testing.T) {
	simulate(t, func(r *rig) {
		edge, hub := r.pair()
		before := hub.Stats().Arrivals
		r.lane(hub, edge)
		if time.Sleep(ackDelay + 2*delay); hub.Stats().Arrivals == before {
			r.Error("no acknowledgement")
		}
		time.Sleep(5 * idle)
		hub.Close(&frame.Error{Code: frame.CodeAuth, Text: "who"})
		<-edge.Context().Done()
		if err := transport.Explain(edge.Err(), "hub", idle); err.Error() != "who (auth)" {
			r.Errorf("closed: %v", err)
		}

		edge, hub = r.pair()
		r.net.Partition([]string{"edge"}, []string{"hub"})
		if time.Sleep(idle + time.Second); transport.KindOf(edge.Err()) != transport.IdleTimeout || transport.KindOf(hub.Err()) != transport.IdleTimeout {
			r.Errorf("cut: %v and %v", edge.Err(), hub.Err())
		}
	})
}

// A peer that breaks the rules of segments loses its connection, and is told why.
func TestBadSegments(t *testing.T) {
	full := append(header{kindData, 0, maxRecord}.append(nil), make([]byte, maxRecord)...)
	var lanes []byte
	for i := range uint64(transport.MaxLanes + 1) {
		lanes = header{kind: kindData, lane: i + 1}.append(lanes)
	}
	simulate(t, func(r *rig) {
		for name, bad := range map[string][]byte{
			"unknown kind":    {0, 0, 0},
			"endless number":  append([]byte{byte(kindAck)}, bytes.Repeat([]byte{0xff}, 11)...),
			"huge segment":    header{kindData, 0, 1 << 40}.append(nil),
			"huge reason":     header{kindClose, 0, maxReason + 1}.append(nil),
			"skipped lane":    header{kindData, 2, 0}.append(nil),
			"control reset":   header{kind: kindReset}.append(nil),
			"beyond a window": bytes.Repeat(full, initialWindow/maxRecord+1),
			"too many lanes":  lanes,
		} {
			edge, _ := r.pair()
			edge.(*conn).tls.Write(bad)
			<-edge.Context().Done()
			if err := transport.Explain(edge.Err(), "hub", idle); frame.CodeOf(err) != frame.CodeProtocol {
				r.Errorf("%s: %v", name, err)
			}
		}
	})
}

// Silent connections and noise keep no edge out, even from the edge's own address, and the listener
// holds only a bounded number of them.
func TestSilenceAndNoise(t *testing.T) {
	simulate(t, func(r *rig) {
		var socks []net.Conn
		r.net.SetDelay(0)
		for i := range 3 * maxHandshakes {
			sock, err := r.net.Host("edge").Dial(r.Context(), "hub:1")
			r.check(err)
			socks = append(socks, sock)
			noise := make([]byte, 100)
			switch rand.Read(noise); i % 4 {
			case 0:
				sock.Write(noise)
			case 1:
				sock.Write(append([]byte{22, 3, 1, 0x40, 0}, noise...)) // the start of a large TLS record
			}
		}
		open := func() (n int) {
			synctest.Wait()
			for _, sock := range socks {
				sock.SetReadDeadline(time.Now().Add(time.Microsecond))
				if _, err := io.Copy(io.Discard, sock); errors.Is(err, os.ErrDeadlineExceeded) {
					n++
				}
			}
			return n
		}
		if n := open(); n == 0 || n > maxHandshakes {
			r.Errorf("the listener holds %d connections", n)
		}
		time.Sleep(handshakeGrace)
		r.lane(r.pair())
		if time.Sleep(r.client.Handshake); open() > 0 {
			r.Error("silent connections stay")
		}
	})
}

// Other servers are told from a hub.
func TestForeignServers(t *testing.T) {
	simulate(t, func(r *rig) {
		certs, err := auth.LoadCertificates(&auth.ServerTLS{Dir: r.TempDir()}, false, slog.New(slog.DiscardHandler))
		r.check(err)
		withTLS := func(protos ...string) func(net.Conn) {
			conf := certs.Config()
			conf.NextProtos = protos
			return func(sock net.Conn) { tls.Server(sock, conf).Handshake() }
		}
		ln, err := r.net.Host("web").Listen(":1")
		r.check(err)
		for name, serve := range map[string]func(net.Conn){
			"plain text":     func(sock net.Conn) { io.WriteString(sock, "INFO {}\r\n") },
			"TLS":            withTLS(),
			"another ALPN":   withTLS("h2"),
			"an unknown hub": withTLS(frame.ALPN),
		} {
			sock, err := r.net.Host("edge").Dial(r.Context(), "web:1")
			r.check(err)
			far, err := ln.Accept()
			r.check(err)
			go serve(far)
			_, err = Client(r.Context(), sock, r.client)
			if hub := name == "an unknown hub"; errors.Is(err, ErrForeign) == hub || errors.As(err, new(*auth.CertError)) != hub {
				r.Errorf("%s: %v", name, err)
			}
		}
	})
}

// A proxy's answer is read a byte at a time, and still counts as one packet.
func TestSmallReadsAreOnePacket(t *testing.T) {
	near, far := net.Pipe()
	go func() {
		far.Write(make([]byte, 100))
		far.Close()
	}()
	total := 0
	m := newMetered(near, func(sent, received int) { total += sent + received }, packet)
	for _, err := m.Read(make([]byte, 1)); err == nil; _, err = m.Read(make([]byte, 1)) {
	}
	if want := 100 + header4*3/2; total != want {
		t.Errorf("%d bytes, want %d", total, want)
	}
}

func TestRepeatedSYNsAreCounted(t *testing.T) {
	for millis, want := range map[int]int{900: 1, 1500: 2, 3500: 4, 5000: 5, 6000: 6, 8000: 7, 12_000: 8} {
		if sent, _ := openingCost(time.Duration(millis)*time.Millisecond, context.Canceled); sent != want*syn {
			t.Errorf("%d bytes in %d ms, want %d SYNs", sent, millis, want)
		}
	}
}
