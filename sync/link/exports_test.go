package link

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/jetstream/exportdata"
	"petiole/internal/testkit/testwait"
	"petiole/sync/frame"
	"petiole/sync/transfer"
)

// arrived returns a function that reports whether every export is active and the hub has its
// messages up to the sequence last.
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

// A hub without memory for a large message ends that export. The edge offers it again, and all
// messages arrive.
func TestLargeMessagesGiveWay(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.hub.Close()
		hub := r.newHub(t, nil)
		hub.large.Max = 1_500_000
		r.start(t, hub)
		exports := r.sources.Exports(3, 1, 1_000_000)
		e := r.edge(t, r.url(), func(o *EdgeOptions) { o.Config.Exports = exports })
		testwait.Until(t, "all large messages at the hub", arrived(e, 1))
		if st := e.Status(); st.Connects != 1 {
			t.Errorf("the edge had to connect %d times: %s", st.Connects, st.LastError)
		}
		testwait.Until(t, "no memory is in use", func() bool { return r.hub.large.Used() == 0 })
	})
}

// Offers reach the hub in the order of their numbers, however many exports begin at
// the same moment.
func TestOffersInOrder(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		exports := r.sources.Exports(20, 1, 10)
		for range 30 {
			e := r.edge(t, r.url(), func(o *EdgeOptions) { o.Config.Exports = exports })
			testwait.Until(t, "all exports in step", arrived(e, 1))
			if st := e.Status(); st.Connects != 1 || st.LastError != "" {
				t.Fatalf("%d connections, %s", st.Connects, st.LastError)
			}
			e.Close()
		}
	})
}

// An edge that has nothing to send from a former stream may leave it before the hub sees its lane, and
// never offers it again. The hub must not go on showing that offer's error and backlog.
func TestOfferThatFailsWithoutALaneIsForgotten(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		h := r.dialRaw(t)
		h.hello(r)
		offers := func() int { return len(r.hub.Status().Edges[0].Exports) }
		if offers() != 1 {
			t.Fatalf("the hub lists %d offers", offers())
		}
		h.ctl.Write((&frame.Error{Code: frame.CodeBusy, Offer: 1, Text: frame.ExportTakenOver}).Append(nil))
		testwait.Until(t, "the offer is gone", func() bool { return offers() == 0 })
	})
}

// Exports beyond the hub's limit are refused. The others work.
func TestTooManyExports(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		exports := r.sources.Exports(frame.MaxOffers+2, 1, 10)
		e := r.edge(t, r.url(), func(o *EdgeOptions) { o.Config.Exports = exports })
		var refused []transfer.ExportStatus
		testwait.Until(t, "all but two exports in step", func() bool {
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
	})
}

// The hub refuses offers beyond its limit, and keeps the connection.
func TestTooManyOffers(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		h := r.dialRaw(t)
		h.hello(r)
		for id := uint32(2); id <= frame.MaxOffers+1; id++ {
			o := frame.Offer{ID: id, Stream: "S", To: fmt.Sprint("PLANT", id), UID: exportdata.UID{3}, Incarnation: 1, Base: 1}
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
		h.export(goodBatch(1)) // the first offer, which was accepted, still works
		r.targets.WaitCount(t, "PLANT", 1)
	})
}

// The ledger survives a restart, counts messages removed while the edge was stopped, and reaches
// the hub.
func TestLedgerOverRestart(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream.AddN(100, 50)
		r.stream.Damaged = map[uint64]bool{40: true}
		e := r.edge(t, r.url(), nil)
		testwait.Until(t, "acknowledged", func() bool { return e.Status().Exports[0].Through == 100 })
		e.Close()
		r.stream.AddN(10, 50)
		for seq := range uint64(103) {
			r.stream.Remove(seq + 1)
		}
		r.stream.Damaged = nil
		e = r.edge(t, r.url(), nil)
		right := func(l fleet.Ledger) bool {
			return l.Stored == 106 && l.Lost[fleet.Dropped].Msgs == 3 && l.Lost[fleet.Damaged].Msgs == 1 && l.Acknowledged() == 110
		}
		testwait.Until(t, "the edge's ledger", func() bool { return right(e.Status().Exports[0].Ledger) })
		testwait.Until(t, "the hub's", func() bool {
			all := r.hub.Fleet(time.Now())
			return len(all) == 1 && len(all[0].Exports) == 1 && right(all[0].Exports[0].Counts())
		})
	})
}

// The hub learns an edge's backlog and its cause within seconds.
func TestReportArrives(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.targets.Lock()
		r.targets.Fail = &frame.Error{Code: frame.CodeStorage, Text: "stream PLANT is full: raise its limits"}
		r.targets.Unlock()
		r.edge(t, r.url(), func(o *EdgeOptions) {
			o.Disk = func() fleet.Disk { return fleet.Disk{Free: 5 << 30, Size: 8 << 30} }
		})
		var e fleet.Edge
		find := func(ok func() bool) func() bool {
			return func() bool {
				if all := r.hub.Fleet(time.Now()); len(all) == 1 {
					e = all[0]
					return len(e.Exports) == 1 && ok()
				}
				return false
			}
		}
		testwait.Until(t, "the edge to tell of itself", find(func() bool { return e.Disk.Size == 8<<30 }))
		if e.Disk.Free != 5<<30 || e.Exports[0].Waiting != 0 || e.Clock.Abs() > 10*time.Second || e.Name != "edge1" {
			t.Errorf("%+v", e)
		}
		r.stream.AddN(500, 10)
		began := time.Now()
		testwait.Until(t, "the backlog at the hub", find(func() bool { return e.Exports[0].Waiting == 500 && e.Exports[0].Error != "" }))
		t.Logf("after %v", time.Since(began).Round(time.Millisecond))
		if x := e.Exports[0]; x.To != "PLANT" || x.Stream != "READINGS" || began.Sub(x.Oldest).Abs() > 10*time.Second || x.WaitingBytes == 0 ||
			!strings.Contains(x.Error, "raise its limits") || len(e.Errors) == 0 {
			t.Errorf("%+v, %+v", x, e.Errors)
		}
		r.targets.Lock()
		r.targets.Fail = nil
		r.targets.Unlock()
		testwait.Until(t, "all to have arrived", find(func() bool { return e.Exports[0].Waiting == 0 && e.Exports[0].Error == "" }))
	})
}

// With Linger set, messages wait for each other and share a batch. A large backlog is sent without
// waiting.
func TestLinger(t *testing.T) {
	const many = 256 // a backlog large enough to be sent without waiting
	simulate(t, func(t *testing.T, r *rig) {
		r.stream.AddN(many, 10)
		e := r.edge(t, r.url(), func(o *EdgeOptions) { o.Config.Linger.Hub = testwait.Patience })
		testwait.Until(t, "the backlog is acknowledged", func() bool { return e.Status().Exports[0].Through == many })
		r.stream.AddN(1, 10)
		time.Sleep(time.Second)
		if x := e.Status().Exports[0]; x.Through != many {
			t.Errorf("a message did not wait for others: %+v", x)
		}
		e.Close() // Close does not wait for the linger time
		if x := e.Status().Exports[0]; x.Through != many+1 {
			t.Errorf("the stop has left a message behind: %+v", x)
		}
		e = r.edge(t, r.url(), func(o *EdgeOptions) { o.Config.Linger.Hub = 500 * time.Millisecond })
		testwait.Until(t, "the export runs", func() bool { return e.Status().Exports[0].Active })
		for range 9 {
			time.Sleep(10 * time.Millisecond)
			r.stream.AddN(1, 10)
		}
		testwait.Until(t, "acknowledged", func() bool { return e.Status().Exports[0].Through == many+10 })
		r.targets.Lock()
		defer r.targets.Unlock()
		for _, p := range r.targets.Streams["PLANT"].Positions {
			if n := len(p.History); p.History[n-1].Through-p.History[n-2].Through < 5 {
				t.Errorf("messages went one by one: %+v", p.History)
			}
		}
	})
}
