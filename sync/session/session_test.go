package session

import (
	"bytes"
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"petiole/sync/frame"
	"petiole/sync/transport"
)

// silentConn is a connection on which nothing is ever written.
type silentConn struct{ transport.Conn }

func (silentConn) Context() context.Context { return context.Background() }

// responding returns a hub's session that is not started, so that its frames stay in the outbox.
// Each call of request hands it a request with ID 7.
func responding(t *testing.T, respond Responder) (s *Session, request func()) {
	s = New(t.Context(), silentConn{}, Hub)
	s.Register(Service{Requests: map[string]Responder{"topic": respond}})
	_, content, err := frame.NewReader(bytes.NewReader((&frame.Request{ID: 7, Topic: "topic"}).Append(nil)), 0).Next(nil)
	if err != nil {
		t.Fatal(err)
	}
	return s, func() {
		if err := s.rpc.onRequest(content); err != nil {
			t.Fatal(err)
		}
	}
}

// A peer with too many open requests gets an error for the next one, and keeps its connection.
func TestTooManyRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var running atomic.Int32
		free := make(chan struct{})
		s, request := responding(t, func(context.Context, string, []byte) ([]byte, error) {
			running.Add(1)
			<-free
			return []byte("late"), nil
		})
		for range maxRequests + 1 {
			request()
		}
		synctest.Wait()
		_, content, err := frame.NewReader(bytes.NewReader(s.out.buf), 0).Next(nil)
		if err != nil {
			t.Fatal(err)
		}
		if a, err := frame.DecodeResponse(content); err != nil || a.ID != 7 || a.Error.Code != frame.CodeBusy || running.Load() != maxRequests {
			t.Errorf("%d running; %+v, %v", running.Load(), a, err)
		}
		close(free)
		s.wg.Wait()
		if err := context.Cause(s.ctx); err != nil {
			t.Error(err)
		}
	})
}

// Responses that wait for a slow line do not end the session, and take bounded memory.
func TestResponsesWait(t *testing.T) {
	large := make([]byte, maxOutbox+1)
	s, request := responding(t, func(context.Context, string, []byte) ([]byte, error) { return large, nil })
	for range 100 {
		request()
		s.wg.Wait()
	}
	s.Send(func(b []byte) []byte { return frame.AppendPong(b, nil) })
	if err := context.Cause(s.ctx); err != nil {
		t.Errorf("the link has ended: %v", err)
	}
	if n := len(s.out.buf); n > 10*MaxResponse {
		t.Errorf("%d bytes wait", n)
	}
}

func TestSilence(t *testing.T) {
	var s silence
	for range 100 {
		s.tick(1, false)
	}
	if s.overdue != 0 || s.quiet != 100 {
		t.Errorf("nothing is due, and %d ticks are owed after %d", s.overdue, s.quiet)
	}
	s.tick(1, true)
	s.tick(1, false) // a response stays due until a packet arrives
	if s.overdue != 2 {
		t.Errorf("%d ticks are owed, want 2", s.overdue)
	}
	s.tick(2, false)
	if s.overdue != 0 || s.quiet != 1 {
		t.Errorf("after a packet %d ticks are owed, %d quiet", s.overdue, s.quiet)
	}
}

// The window applies at once, and the hub hears of it first, even while the control lane's writer is busy.
func TestEnableWindow(t *testing.T) {
	s := New(t.Context(), silentConn{}, Edge)
	s.Window().Agree()
	s.EnableWindow()
	if s.Window().PerSecond() == 0 {
		t.Error("a batch of any size would pass")
	}
	s.Send(func(b []byte) []byte { return frame.AppendPong(b, nil) })
	r := frame.NewReader(bytes.NewReader(s.out.take()), 0)
	r.Handles = func(frame.Type) bool { return true }
	if first, _, err := r.Next(nil); err != nil || first != frame.TypeWindow {
		t.Errorf("the first frame is %v, %v", first, err)
	}
}
