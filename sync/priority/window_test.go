package priority

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"petiole/sync/frame"
	"petiole/sync/transport"
)

// Package live tests the window on simulated lines. These tests play the peer by hand.

// sink is a connection whose lanes take everything at once.
type sink struct {
	transport.Conn
	ctx   context.Context
	lanes []*sinkLane
}

type sinkLane struct {
	id       uint64
	written  atomic.Uint64
	canceled atomic.Bool
}

func (s *sink) Context() context.Context { return s.ctx }
func (s *sink) Stats() transport.Stats   { return transport.Stats{} }

func (s *sink) OpenLane(context.Context) (transport.SendLane, error) {
	l := &sinkLane{id: uint64(len(s.lanes))}
	s.lanes = append(s.lanes, l)
	return l, nil
}

func (l *sinkLane) ID() uint64                   { return l.id }
func (l *sinkLane) SetUrgency(transport.Urgency) {}
func (l *sinkLane) Cancel()                      { l.canceled.Store(true) }

func (l *sinkLane) Write(p []byte) (int, error) {
	if l.canceled.Load() {
		return 0, io.ErrClosedPipe
	}
	l.written.Add(uint64(len(p)))
	return len(p), nil
}

// edge is the window of an edge whose hub has agreed to it.
type edge struct {
	*Conn
	t    *testing.T
	sink *sink
}

func simulate(t *testing.T, test func(*testing.T, edge)) {
	synctest.Test(t, func(t *testing.T) {
		e := edge{t: t, sink: &sink{ctx: t.Context()}}
		e.Conn = New(e.sink, func() {})
		e.Agree()
		test(t, e)
	})
}

func (e edge) enable() {
	e.Enable()
	e.AppendPending(nil)
}

// write opens a lane and writes n bytes in the background. It returns when the writer is done or waits.
func (e edge) write(u transport.Urgency, n int) (transport.SendLane, *sinkLane, <-chan error) {
	l, err := e.OpenLane(e.t.Context())
	if err != nil {
		e.t.Fatal(err)
	}
	l.SetUrgency(u)
	done := make(chan error, 1)
	go func() {
		_, err := l.Write(make([]byte, n))
		done <- err
	}()
	synctest.Wait()
	return l, e.sink.lanes[l.ID()], done
}

func (e edge) report(lanes ...frame.LaneRead) {
	if err := e.OnSeen((&frame.Seen{Lanes: lanes}).Append(nil)[frame.HeaderSize:]); err != nil {
		e.t.Fatal(err)
	}
	synctest.Wait()
}

func (e edge) expect(l *sinkLane, want uint64) {
	e.t.Helper()
	if got := l.written.Load(); got != want {
		e.t.Errorf("lane %d has passed %d bytes, want %d", l.id, got, want)
	}
}

func TestUnusedWindowSendsNothing(t *testing.T) {
	simulate(t, func(t *testing.T, e edge) {
		_, l, _ := e.write(transport.UrgencyBulk, 1<<20)
		e.expect(l, 1<<20)
		if frames := e.AppendPending(nil); len(frames) > 0 || e.PerSecond() != 0 {
			t.Errorf("frames %x, and a limit of %d for batches", frames, e.PerSecond())
		}
	})
}

func TestLiveMessagesPassAFullWindow(t *testing.T) {
	simulate(t, func(_ *testing.T, e edge) {
		e.enable()
		_, bulk, _ := e.write(transport.UrgencyBulk, 1<<20)
		_, low, _ := e.write(transport.UrgencyBulkLow, 1<<20)
		_, live, _ := e.write(transport.UrgencyLive, 1<<20)
		_, high, _ := e.write(transport.UrgencyLiveHigh, 100_000)
		e.expect(bulk, firstWindow)
		e.expect(low, laneHead)
		e.expect(live, firstWindow)
		e.expect(high, 100_000)
	})
}

func TestLaneThatIsNotReadFreesTheWindow(t *testing.T) {
	for name, free := range map[string]func(edge, transport.SendLane){
		"unread":               func(edge, transport.SendLane) { time.Sleep(time.Second) },
		"canceled":             func(_ edge, l transport.SendLane) { l.Cancel() },
		"canceled by the peer": func(e edge, l transport.SendLane) { e.report(frame.LaneRead{ID: l.ID(), Read: frame.LaneEnded}) },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, e edge) {
				e.enable()
				l, first, done := e.write(transport.UrgencyBulkHigh, 1<<20)
				_, second, _ := e.write(transport.UrgencyBulkLow, 2000)
				first.canceled.Store(name != "unread")
				free(e, l)
				time.Sleep(2 * turn)
				e.expect(first, firstWindow)
				e.expect(second, 2000)
				if name != "unread" && !errors.Is(<-done, io.ErrClosedPipe) {
					t.Error("the writer has not got the carrier's error")
				}
			})
		})
	}
}

// A peer that reports more than it got, or unknown lanes, gains no more than an honest one.
func TestFalseReports(t *testing.T) {
	simulate(t, func(t *testing.T, e edge) {
		e.enable()
		_, l, _ := e.write(transport.UrgencyBulk, 1<<20)
		time.Sleep(100 * time.Millisecond)
		e.report(frame.LaneRead{ID: 7, Read: 1 << 40}, frame.LaneRead{ID: 0, Read: 0})
		e.expect(l, firstWindow)
		e.report(frame.LaneRead{ID: 0, Read: 1 << 40})
		time.Sleep(500 * time.Millisecond)
		e.expect(l, 3*firstWindow)
		if e.OnSeen([]byte{0, 1}) == nil || e.OnWindow([]byte{1}) == nil {
			t.Error("a truncated frame is accepted")
		}
	})
}

// An older hub sends no reports, and the rate holds without them.
func TestRateWithoutWindow(t *testing.T) {
	simulate(t, func(t *testing.T, e edge) {
		e.SetLimits(Limits{Rate: 8000})
		_, l, _ := e.write(transport.UrgencyBulk, 1<<20)
		time.Sleep(time.Minute + 100*time.Millisecond)
		e.expect(l, 60*8000+1000) // and one piece
		if !e.Throttled() {
			t.Error("the writer does not wait for the rate")
		}
		e.SetLimits(Limits{})
		synctest.Wait()
		e.expect(l, 1<<20)
	})
}

// readable is a lane from which every read succeeds.
type readable struct{ transport.ReceiveLane }

func (readable) ID() uint64                 { return 7 }
func (readable) Read(p []byte) (int, error) { return len(p), nil }

// A whole window of data may overtake the frame that turns the window on. The edge then waits for
// a report, and no further read comes to cause one.
func TestBytesOvertakeTheWindowFrame(t *testing.T) {
	flushed := make(chan struct{})
	hub := New(&sink{ctx: t.Context()}, func() { close(flushed) })
	if _, err := (&receiveLane{ReceiveLane: readable{}, r: &hub.reporter}).Read(make([]byte, firstWindow)); err != nil {
		t.Fatal(err)
	}
	if early := hub.AppendPending(nil); len(early) > 0 {
		t.Fatalf("a report without a window: %x", early)
	}
	on := frame.Window{On: true}
	if err := hub.OnWindow(on.Append(nil)[frame.HeaderSize:]); err != nil {
		t.Fatal(err)
	}
	<-flushed
	report, err := frame.DecodeSeen(hub.AppendPending(nil)[frame.HeaderSize:])
	if err != nil || len(report.Lanes) != 1 || report.Lanes[0] != (frame.LaneRead{ID: 7, Read: firstWindow}) {
		t.Errorf("the report is %+v, %v", report, err)
	}
}
