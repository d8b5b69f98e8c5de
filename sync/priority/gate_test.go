package priority

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"petiole/sync/frame"
	"petiole/sync/transport"
)

// withHub returns the window of the edge's hub. Control frames pass between the two at once.
func (e edge) withHub() edge {
	hub := edge{t: e.t, sink: &sink{ctx: e.sink.ctx}}
	pipe := func(from, to *edge) func() {
		return func() {
			r := frame.NewReader(bytes.NewReader(from.AppendPending(nil)), 0)
			r.Handles = func(frame.Type) bool { return true }
			for t, content, err := r.Next(nil); err == nil; t, content, err = r.Next(nil) {
				handle := map[frame.Type]func([]byte) error{frame.TypeWindow: to.OnWindow, frame.TypeReserve: to.OnReserve}[t]
				if err := handle(content); err != nil {
					e.t.Error(err)
				}
			}
		}
	}
	hub.Conn, e.reporter.flush = New(hub.sink, pipe(&hub, &e)), pipe(&e, &hub)
	return hub
}

func (e edge) open(u transport.Urgency) *Lane {
	l, err := e.Open(e.t.Context())
	if err != nil {
		e.t.Fatal(err)
	}
	l.SetUrgency(u)
	return l
}

// Of two large messages that fit only alone, one begins. The other follows when there is room.
func TestBothEndsShareTheBudget(t *testing.T) {
	for name, makeRoom := range map[string]func(edge, *Lane){
		"a higher budget": func(e edge, _ *Lane) { e.SetLeft(2_000_000) },
		"the first is canceled": func(e edge, first *Lane) {
			first.Cancel()
			e.SetLeft(1_000_000)
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, e edge) {
				hub := e.withHub()
				e.SetLeft(1_000_000)
				e.SetLimits(Limits{Allowance: 60_000})
				first := e.open(transport.UrgencyBulk)
				if first.Begin(600_000) != nil {
					t.Fatal("a message that fits is refused")
				}
				waiting, second, _ := hub.write(transport.UrgencyBulkLow, 600_000)
				passing, small, _ := hub.write(transport.UrgencyBulk, 200_000)
				_, high, _ := hub.write(transport.UrgencyBulkHigh, 5_000_000)
				e.expect(second, 0)
				e.expect(small, 200_000)
				e.expect(high, 5_000_000)
				if !e.Refuses(waiting.ID()) || e.Refuses(passing.ID()) {
					t.Error("the edge does not know which message waits")
				}
				makeRoom(e, first)
				synctest.Wait()
				e.expect(second, 600_000)
			})
		})
	}
}

// A writer that never asks is stopped all the same, and can be canceled there.
func TestWritesPassTheGate(t *testing.T) {
	simulate(t, func(t *testing.T, e edge) {
		e.SetLimits(Limits{Stopped: SetOf(transport.UrgencyBulk)})
		_, waits, _ := e.write(transport.UrgencyBulk, 1000)
		l, _, done := e.write(transport.UrgencyBulk, 1000)
		e.expect(waits, 0)
		if l.Cancel(); <-done == nil {
			t.Error("a canceled write has no error")
		}
		e.SetLimits(Limits{})
		synctest.Wait()
		e.expect(waits, 1000)
	})
}

func TestUpkeepIsPaced(t *testing.T) {
	for _, c := range []struct {
		limits Limits
		want   int // bytes in an hour
	}{
		{Limits{Rate: 1000}, 3600 * 1000 / upkeepShare},
		{Limits{Rate: 1000, Stopped: SetOf(transport.UrgencyLive)}, 3600 * upkeepRate},
	} {
		simulate(t, func(t *testing.T, e edge) {
			e.SetLimits(c.limits)
			due := make(chan struct{}, 1)
			e.reporter.flush = func() { due <- struct{}{} }
			sent := 0
			for began := time.Now(); time.Since(began) < time.Hour; {
				if e.Postponed(Interest) {
					<-due
					continue
				}
				e.Charge(Interest, 40)
				sent += 40 + pieceOverhead
			}
			if sent < c.want*95/100 || sent > c.want*105/100 {
				t.Errorf("%+v: %d bytes, want %d", c.limits, sent, c.want)
			}
		})
	}
}

// Bytes stay reserved until the peer has read them. On a lossy line the transport holds a piece of each lane for long.
func TestUnreadBytesStayReserved(t *testing.T) {
	simulate(t, func(t *testing.T, e edge) {
		e.enable()
		e.SetLeft(1_000_000)
		e.SetLimits(Limits{Allowance: 1})
		l, out, _ := e.write(transport.UrgencyBulk, firstWindow)
		e.expect(out, firstWindow)
		if reserved := e.SetLeft(1_000_000); reserved < firstWindow {
			t.Errorf("%d bytes are reserved for %d unread ones", reserved, firstWindow)
		}
		e.report(frame.LaneRead{ID: l.ID(), Read: firstWindow - step + 1})
		if reserved := e.SetLeft(1_000_000); reserved != 0 {
			t.Errorf("%d bytes are reserved after the peer's last report", reserved)
		}
	})
}
