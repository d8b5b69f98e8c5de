package link

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"petiole/internal/udprelay"
	"petiole/sync/frame"
)

// exports makes streams S0, S1 and so on with msgs messages of that size each, and
// returns exports of them to PLANTS0, PLANTS1 and so on.
func (r *rig) exports(n, msgs, size int) []Export {
	var out []Export
	rnd := rand.NewChaCha8([32]byte{1})
	for i := range n {
		name := fmt.Sprint("S", i)
		s := newMemStream(byte(i))
		s.uid[1], s.uid[2] = byte(i>>8), 1
		for range msgs {
			d := make([]byte, size)
			rnd.Read(d) // never fails
			s.add(d)
		}
		r.sources.set(name, s)
		out = append(out, Export{Stream: name, To: "PLANT" + name})
	}
	return out
}

// arrived reports whether every export runs, and the hub has it up to last.
func arrived(e *Edge, last uint64) func() bool {
	return func() bool {
		for _, x := range e.Status().Exports {
			if !x.Active || x.Through != last {
				return false
			}
		}
		return true
	}
}

// Large messages of several exports at once, over a way with a delay: whichever has to
// wait must not take the connection's receive window from the others.
func TestLargeMessagesTogether(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.hub.Close()
	r.startHub(t, anyPort, func(c *HubConfig) { c.Timing = Timing{} })
	relay, err := udprelay.New(r.hub.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer relay.Close()
	relay.SetDelay(5 * time.Millisecond)
	exports := r.exports(8, 2, 1_000_000)
	e := r.edge(t, "quic://"+relay.Addr(), func(o *EdgeOptions) { o.Config.Exports, o.Config.Timing = exports, Timing{} })
	until(t, "all large messages at the hub", arrived(e, 2))
	if st := e.Status(); st.Connects != 1 {
		t.Errorf("the edge had to connect %d times: %s", st.Connects, st.LastError)
	}
}

// A hub without memory for more of a large message has an export give way, which is
// offered again; all arrive.
func TestLargeMessagesGiveWay(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.hub.Close()
	hub, err := NewHub(HubOptions{Sink: r.sink, Config: HubConfig{
		Listen: "127.0.0.1:0", TLS: ServerTLS{Dir: r.hubDir}, Timing: quick,
		Users: []User{{Name: "edge", Password: password, Streams: []string{"*"}}},
	}})
	if err != nil {
		t.Fatal(err)
	}
	hub.large.max = 1_500_000
	if err := hub.Start(); err != nil {
		t.Fatal(err)
	}
	defer hub.Close()
	r.hub = hub
	exports := r.exports(3, 1, 1_000_000)
	e := r.edge(t, r.url(), func(o *EdgeOptions) { o.Config.Exports = exports })
	until(t, "all large messages at the hub", arrived(e, 1))
	if st := e.Status(); st.Connects != 1 {
		t.Errorf("the edge had to connect %d times: %s", st.Connects, st.LastError)
	}
	until(t, "no memory is in use", func() bool { return r.hub.large.used.Load() == 0 })
}

// Offers reach the hub in the order of their numbers, however many exports begin at
// the same moment.
func TestOffersInOrder(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		exports := r.exports(20, 1, 10)
		for range 30 {
			e := r.edge(t, r.url(), func(o *EdgeOptions) { o.Config.Exports = exports })
			until(t, "all exports in step", arrived(e, 1))
			if st := e.Status(); st.Connects != 1 || st.LastError != "" {
				t.Fatalf("%d connections, %s", st.Connects, st.LastError)
			}
			e.Close()
		}
	})
}

// Of more exports than a hub takes, those beyond are refused, and nothing else.
func TestTooManyExports(t *testing.T) {
	r := newRig(t)
	exports := r.exports(frame.MaxOffers+2, 1, 10)
	e := r.edge(t, r.url(), func(o *EdgeOptions) { o.Config.Exports = exports })
	var refused []ExportStatus
	until(t, "all but two exports in step", func() bool {
		refused = refused[:0]
		in := 0
		for _, x := range e.Status().Exports {
			switch {
			case x.Active && x.Through == 1:
				in++
			case x.Failing:
				refused = append(refused, x)
			}
		}
		return in == frame.MaxOffers && len(refused) == 2
	})
	if text := refused[0].LastError; !strings.Contains(text, "export fewer streams") {
		t.Errorf("the refused export says %q", text)
	}
	if st := e.Status(); st.Connects != 1 {
		t.Errorf("the edge had to connect %d times: %s", st.Connects, st.LastError)
	}
}

// An edge that offers more all the same is refused these, and keeps its connection.
func TestTooManyOffers(t *testing.T) {
	r := newRig(t)
	h := r.dialRaw(t)
	h.hello(r)
	for id := uint32(2); id <= frame.MaxOffers+1; id++ {
		o := frame.Offer{ID: id, Stream: "S", To: fmt.Sprint("PLANT", id), UID: frame.UID{3}, Incarnation: 1, Base: 1}
		h.ctl.Write(o.Append(nil))
		for {
			typ, content, err := h.r.Next(nil)
			if err != nil {
				t.Fatal(err)
			}
			if typ != frame.TypeAccept {
				continue
			}
			a, err := frame.DecodeAccept(content)
			if err != nil || a.Offer != id {
				t.Fatalf("%+v, %v", a, err)
			}
			if full := id > frame.MaxOffers; full != (a.Error.Code == frame.CodeBusy) {
				t.Fatalf("offer %d is answered with %v", id, &a.Error)
			}
			break
		}
	}
	h.export(goodBatch(1)) // the first one still works
	r.sink.waitCount(t, "PLANT", 1)
}
