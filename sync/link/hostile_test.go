package link

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	mrand "math/rand/v2"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"petiole/internal/jetstream/exportdata"
	"petiole/internal/nats/access/pending"
	"petiole/internal/testkit/linktest"
	"petiole/internal/testkit/testwait"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/internal/loglimit"
	"petiole/sync/transfer"
	"petiole/sync/transport"
)

// hostile is a fake edge that sends arbitrary frames.
type hostile struct {
	t    *testing.T
	conn transport.Conn
	ctl  transport.Lane
	r    *frame.Reader
}

// dialFrom returns a new connection from an IP address. It sends no hello.
func (r *rig) dialFrom(t *testing.T, ip string) transport.Conn {
	t.Helper()
	tc, err := auth.ClientConfig(&auth.ClientTLS{Pinned: r.hub.Fingerprint()}, r.url(), "127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	o := transport.Options{TLS: tc, Handshake: testwait.Patience, Idle: testwait.Patience}
	conn, err := r.net.DialFrom(t.Context(), netip.MustParseAddr(ip), netip.MustParseAddrPort(r.hub.Addr().String()), o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close(&frame.Error{}) })
	return conn
}

func (r *rig) dialRaw(t *testing.T) *hostile {
	t.Helper()
	conn := r.dialFrom(t, "127.0.0.1")
	ctl, err := conn.OpenControl()
	if err != nil {
		t.Fatal(err)
	}
	frames := frame.NewReader(ctl, 0)
	frames.Brief = true
	return &hostile{t: t, conn: conn, ctl: ctl, r: frames}
}

// hello authenticates and offers a stream.
func (h *hostile) hello(r *rig) {
	h.t.Helper()
	cred, err := auth.LoadCredentials(r.device, auth.Login{User: "edge", Password: password})
	if err != nil {
		h.t.Fatal(err)
	}
	secret, err := h.conn.Secret()
	if err != nil {
		h.t.Fatal(err)
	}
	hello, err := cred.SignHello(frame.Hello{MinVersion: 1, MaxVersion: 1, Features: frame.FeatureS2 | frame.FeatureZstd}, secret)
	if err != nil {
		h.t.Fatal(err)
	}
	h.ctl.Write(hello.Append(nil))
	h.offer(1)
}

func (h *hostile) offer(id uint32) {
	h.t.Helper()
	o := frame.Offer{ID: id, Stream: "S", To: "PLANT", UID: exportdata.UID{3}, Incarnation: 1, Base: 1}
	h.ctl.Write(o.Append(nil))
	for {
		typ, _, err := h.r.Next(nil)
		if err != nil {
			h.t.Fatal(err)
		}
		if typ == frame.TypeAccept {
			return
		}
	}
}

// export opens the export stream and writes to it, in the background.
func (h *hostile) export(wire ...[]byte) {
	h.t.Helper()
	s, err := h.conn.OpenLane(h.t.Context())
	if err != nil {
		h.t.Fatal(err)
	}
	go func() {
		s.Write(frame.AppendOpen(nil, 1))
		for _, w := range wire {
			s.Write(w)
		}
	}()
}

// closed waits for the connection's end and returns the hub's code.
func (h *hostile) closed() frame.Code {
	h.t.Helper()
	select {
	case <-h.conn.Context().Done():
	case <-time.After(testwait.Patience):
		h.t.Fatal("the hub keeps the connection")
	}
	if err := h.conn.Err(); transport.KindOf(err) != transport.ClosedByPeer {
		h.t.Fatalf("closed by %v", err)
	}
	return frame.CodeOf(transport.Explain(h.conn.Err(), "", 0))
}

// The hub buffers little for a peer that has not logged in.
func TestBytesBeforeTheLogin(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		h, began := r.dialRaw(t), time.Now()
		h.export(make([]byte, maxEarlyBytes/2))
		h.export(make([]byte, maxEarlyBytes/2))
		if code := h.closed(); code != frame.CodeTooLarge || time.Since(began) > 2*earlyBytesCheck {
			t.Errorf("closed with %v after %v", code, time.Since(began))
		}
	})
}

// raw builds a frame with arbitrary fields and a correct checksum.
func raw(n uint32, typ frame.Type, flags byte, payload []byte) []byte {
	b := binary.BigEndian.AppendUint32(nil, n)
	b = append(b, byte(typ), flags)
	t := crc32.MakeTable(crc32.Castagnoli)
	b = binary.BigEndian.AppendUint32(b, crc32.Update(crc32.Checksum(b, t), t, payload))
	return append(b, payload...)
}

func goodBatch(first uint64) []byte {
	var b frame.Builder
	b.Reset(1, 1, 1, first, exportdata.Seed(exportdata.UID{3}, 1, 1))
	b.Msg(1, "s", nil, []byte("data"))
	return b.AppendFrames(nil, false)
}

func TestHostileEdges(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.hub.Close()
		r.startHub(t, anyPort, func(c *HubConfig) { c.MaxMessage = 1 << 20 })
		badCRC := goodBatch(1)
		badCRC[len(badCRC)-1] ^= 1
		var wrongChain frame.Builder
		wrongChain.Reset(1, 1, 1, 1, exportdata.Chain{})
		wrongChain.Msg(1, "s", nil, []byte("data"))
		chain := wrongChain.AppendFrames(nil, false)
		_, content, _ := frame.NewReader(bytes.NewReader(chain), 0).Next(nil)
		content[len(content)-1] ^= 1
		lied := frame.Append(nil, frame.TypeBatch, content, false)
		piece := make([]byte, frame.MaxPayload)
		endless := [][]byte{raw(uint32(len(piece)), frame.TypeBatch, frame.FlagMore, piece)}
		for range 40 {
			endless = append(endless, raw(uint32(len(piece)), frame.TypeContinue, frame.FlagMore, piece))
		}
		huge := raw(1<<30, frame.TypeBatch, 0, nil)

		for _, c := range []struct {
			name string
			do   func(h *hostile)
			want frame.Code
		}{
			{"garbage instead of a hello", func(h *hostile) { h.ctl.Write(bytes.Repeat([]byte("GET / HTTP/1.1\r\n"), 50)) }, frame.CodeTooLarge},
			{"batch instead of a hello", func(h *hostile) { h.ctl.Write(goodBatch(1)) }, frame.CodeProtocol},
			{"hello of garbage", func(h *hostile) { h.ctl.Write(raw(4, frame.TypeHello, 0, []byte("abcd"))) }, frame.CodeProtocol},
			{"hello without end", func(h *hostile) { h.ctl.Write(bytes.Join(endless[:2], nil)) }, frame.CodeTooLarge},
			{"forged device", func(h *hostile) {
				pub, _ := r.device.PublicKey()
				hello := frame.Hello{MaxVersion: 1, EdgeID: pub, Auth: frame.AuthPassword, User: "edge", Password: password, DeviceSig: make([]byte, 64)}
				h.ctl.Write(hello.Append(nil))
			}, frame.CodeAuth},
			{"other version", func(h *hostile) {
				hello := frame.Hello{MinVersion: 7, MaxVersion: 9}
				h.ctl.Write(hello.Append(nil))
			}, frame.CodeVersion},
			{"batch on the control stream", func(h *hostile) { h.hello(r); h.ctl.Write(goodBatch(1)) }, frame.CodeProtocol},
			{"offer that goes back", func(h *hostile) {
				h.hello(r)
				h.ctl.Write((&frame.Offer{ID: 1, To: "PLANT"}).Append(nil))
			}, frame.CodeProtocol},
			{"wrong checksum", func(h *hostile) { h.hello(r); h.export(badCRC) }, frame.CodeProtocol},
			{"wrong chain", func(h *hostile) { h.hello(r); h.export(lied) }, frame.CodeProtocol},
			{"huge length", func(h *hostile) { h.hello(r); h.export(huge) }, frame.CodeTooLarge},
			{"fragments without end", func(h *hostile) { h.hello(r); h.export(endless...) }, frame.CodeTooLarge},
			{"hello on an export stream", func(h *hostile) { h.hello(r); h.export(raw(1, frame.TypeHello, 0, []byte{0})) }, frame.CodeProtocol},
			{"opened twice", func(h *hostile) { h.hello(r); h.export(); h.export() }, frame.CodeProtocol},
		} {
			h := r.dialRaw(t)
			c.do(h)
			if got := h.closed(); got != c.want {
				t.Errorf("%s: closed with %v, want %v", c.name, got, c.want)
			}
		}
		if n := r.targets.Count("PLANT"); n != 0 {
			t.Errorf("%d messages of hostile edges stored", n)
		}
		// A well-behaved edge can still export afterwards.
		r.stream.AddN(10, 10)
		r.edge(t, r.url(), nil)
		r.targets.WaitCount(t, "PLANT", 10)
	})
}

// An out-of-order batch stops the export, not the connection.
func TestOutOfOrderStopsExportOnly(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		h := r.dialRaw(t)
		h.hello(r)
		h.export(goodBatch(5))
		for {
			typ, content, err := h.r.Next(nil)
			if err != nil {
				t.Fatal(err)
			}
			if typ != frame.TypeError {
				continue
			}
			fe, err := frame.DecodeError(content)
			if err != nil || fe.Code != frame.CodeOrder || fe.Offer != 1 {
				t.Fatalf("%+v, %v", fe, err)
			}
			break
		}
		h.offer(2) // the connection is still good
	})
}

// A large message may take any time, as long as its frames keep arriving.
func TestLargeMessageOnSlowLine(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		const part = 3 * time.Second
		r.hub.Close()
		r.startHub(t, anyPort, func(c *HubConfig) { c.Timing.Part, c.Timing.Idle = part, time.Minute })
		h := r.dialRaw(t)
		h.hello(r)
		s, err := h.conn.OpenLane(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		wire := largeBatch()
		s.Write(frame.AppendOpen(nil, 1))
		for _, n := range []int{3 * frame.MaxFrame, 2 * frame.MaxFrame, len(wire)} {
			n = min(n, len(wire))
			if _, err := s.Write(wire[:n]); err != nil {
				t.Fatal(err)
			}
			if wire = wire[n:]; len(wire) > 0 {
				time.Sleep(part * 6 / 10)
			}
		}
		r.targets.WaitCount(t, "PLANT", 1)
	})
}

// A large message that stalls does not hold its memory forever.
func TestLargeMessageThatStops(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.hub.Close()
		r.startHub(t, anyPort, func(c *HubConfig) { c.Timing.Part, c.Timing.Idle = 300*time.Millisecond, time.Minute })
		h := r.dialRaw(t)
		h.hello(r)
		h.export(largeBatch()[:5*frame.MaxFrame])
		for {
			typ, content, err := h.r.Next(nil)
			if err != nil {
				t.Fatal(err)
			}
			if typ != frame.TypeError {
				continue
			}
			if fe, err := frame.DecodeError(content); err != nil || fe.Code != frame.CodeStorage || fe.Offer != 1 {
				t.Errorf("the export ends with %v, %v", fe, err)
			}
			break
		}
		if n := r.targets.Count("PLANT"); n != 0 {
			t.Errorf("%d messages stored", n)
		}
	})
}

// largeBatch is one message in ten frames.
func largeBatch() []byte {
	var b frame.Builder
	b.Reset(1, 1, 1, 1, exportdata.Seed(exportdata.UID{3}, 1, 1))
	data := make([]byte, 9*frame.MaxPayload)
	rand.Read(data)
	b.Msg(1, "s", nil, data)
	return b.AppendFrames(nil, false)
}

// A peer that sends pings and reads no responses can make the hub queue only a bounded amount of
// data.
func TestPingFloodIsBounded(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		h := r.dialRaw(t)
		h.hello(r)
		go func() {
			flood := bytes.Repeat(frame.AppendPing(nil, 1), 1000)
			for h.conn.Context().Err() == nil {
				h.ctl.Write(flood)
			}
		}()
		h.closed()
	})
}

// Connections, the hub and the edge are killed at random, and packets are dropped. Every message
// still arrives exactly once and in order.
func TestRandomKills(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		rnd := mrand.New(mrand.NewPCG(1, 0))
		addr := r.hub.Addr().String()
		e := r.edge(t, r.url(), func(o *EdgeOptions) {
			o.Config.Window = 200_000
			o.Config.Exports = []transfer.Export{{Stream: "READINGS", To: "PLANT1"}, {Stream: "READINGS", To: "PLANT2"}}
		})
		total := 0
		most := 3000 // messages of a round
		if testing.Short() {
			most = 600
		}
		end := time.Now().Add(3 * time.Second)
		for time.Now().Before(end) {
			n := rnd.IntN(most)
			r.stream.AddN(n, rnd.IntN(300))
			total += n
			r.targets.Lock()
			r.targets.Delay = time.Duration(rnd.IntN(2000)) * time.Microsecond
			r.targets.Unlock()
			time.Sleep(time.Duration(rnd.IntN(100)) * time.Millisecond)
			switch rnd.IntN(5) {
			case 0: // the hub drops the connection
				r.hub.mu.Lock()
				for _, c := range r.hub.edges {
					c.Cancel(io.ErrClosedPipe)
				}
				r.hub.mu.Unlock()
			case 1: // the edge drops the connection
				e.mu.Lock()
				if e.session != nil {
					e.session.Conn().Close(&frame.Error{Code: frame.CodeShutdown, Text: "killed"})
				}
				e.mu.Unlock()
			case 2: // the hub restarts
				r.hub.Close()
				r.startHub(t, addr, nil)
			case 3: // the edge restarts
				e.Close()
				e = r.edge(t, "quic://"+addr, func(o *EdgeOptions) {
					o.Config.Window = 200_000
					o.Config.Exports = []transfer.Export{{Stream: "READINGS", To: "PLANT1"}, {Stream: "READINGS", To: "PLANT2"}}
				})
			}
		}
		r.targets.Lock()
		r.targets.Delay = 0
		r.targets.Unlock()
		for _, name := range []string{"PLANT1", "PLANT2"} {
			r.targets.WaitCount(t, name, total)
			linktest.InOrder(t, r.targets.Seqs(name), 1, uint64(total))
		}
		for _, x := range e.Status().Exports {
			if x.Incarnation != 1 {
				t.Errorf("incarnation %d though nothing was lost", x.Incarnation)
			}
		}
	})
}

// Peers that cause many refusals with different texts fill neither the log nor memory.
func TestRefusalsAreBounded(t *testing.T) {
	t.Parallel()
	var log linktest.Log
	h := (&rig{hubDir: t.TempDir()}).newHub(t, func(o *HubOptions) { o.Log = log.Logger() })
	long := strings.Repeat("ü", 30<<10)
	for i := range 1000 {
		h.refuse("192.0.2.1", fmt.Sprint("unknown user ", i, long), "edge refused", "reason", fmt.Sprint("unknown user ", i, long), "n", i)
	}
	if n, size := log.Count("edge refused"), len(log.All()); n != maxKinds || size > maxKinds*4*maxRefusalText {
		t.Errorf("%d lines of %d bytes", n, size)
	}
	if n := len(h.Status().LastError); n > 2*maxRefusalText {
		t.Errorf("an error of %d bytes in the status", n)
	}
	for range 3 {
		h.refuse("192.0.2.2", "wrong password", "edge refused", "reason", "another's wrong password")
	}
	if n := log.Count("another's wrong password"); n != 1 {
		t.Errorf("another peer's refusal is logged %d times", n)
	}
	for i := range 3 * maxRefusedPeers {
		h.refuse(fmt.Sprint("peer ", i), "hello", "refused")
	}
	if n := len(h.logged); n > maxRefusedPeers {
		t.Errorf("%d peers are remembered", n)
	}
	if !h.mayLog("192.0.2.3", "hello", "", time.Now().Add(-loglimit.Repeat)) || !h.mayLog("192.0.2.3", "hello", "", time.Now()) {
		t.Error("not logged again after an hour")
	}
}

// Edges that connect at the same time cannot exceed the limit.
func TestMaxEdgesAtOnce(t *testing.T) {
	var log linktest.Log
	h := &Hub{conf: HubConfig{MaxEdges: 3}, log: log.Logger(), edges: map[login]*edgeConn{}, index: newConnIndex(), perAccount: map[string]int{}, logged: map[string]*refusals{}}
	var admitted atomic.Int64
	var wg sync.WaitGroup
	for i := range 50 {
		wg.Go(func() {
			_, refusal := h.register(&edgeConn{h: h, id: &auth.Identity{EdgeID: fmt.Sprint("edge ", i)}})
			switch {
			case refusal == nil:
				admitted.Add(1)
			case refusal.Code != frame.CodeBusy:
				t.Error(refusal)
			}
		})
	}
	wg.Wait()
	if n := admitted.Load(); n != 3 || len(h.edges) != 3 {
		t.Errorf("%d edges are admitted, %d connected", n, len(h.edges))
	}
	for id, c := range h.edges { // an edge that reconnects replaces its old connection, and must not count twice against the limit
		if older, refusal := h.register(&edgeConn{h: h, id: &auth.Identity{EdgeID: id.edge}}); older != c || refusal != nil {
			t.Errorf("%s: %v", id, refusal)
		}
	}
}

// Silent connections from one address do not lock out an edge at another address.
func TestSilentCrowd(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.hub.Close()
		hub := r.newHub(t, nil)
		hub.pendingLogins = pending.NewSet(8, pendingGrace)
		r.start(t, hub)
		for range 20 {
			r.dialFrom(t, "127.0.0.2")
		}
		testwait.Until(t, "the hub is full of them", func() bool { return r.hub.Status().Refused == 12 })
		r.stream.AddN(1, 10)
		start := time.Now()
		e := r.edge(t, r.url(), nil)
		r.targets.WaitCount(t, "PLANT", 1)
		if st := e.Status(); st.Attempts > 1 || st.LastError != "" {
			t.Errorf("linked after %v: %+v", time.Since(start), st)
		}
	})
}
