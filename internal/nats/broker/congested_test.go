package broker

import (
	"io"
	"runtime"
	"testing"
	"time"

	"petiole/internal/testkit/testwait"
)

// TestCongested sends messages to a client that does not read, until Congested reports its subject.
// Then it lets the client read.
func TestCongested(t *testing.T) {
	s := run(t, Options{MaxPending: 4 << 20})
	r := pipeDial(t, s) // use a pipe: a socket's kernel buffer could accept more at any time and end the congestion
	r.send(quiet + "SUB inbox 1\r\nSUB inbox.queue q 2\r\nPING\r\n")
	r.expect("PONG\r\n")
	p := s.Account().NewPublisher()
	for _, subj := range []string{"inbox", "inbox.queue", "nobody"} {
		if p.Congested(subj) {
			t.Fatalf("%s is congested at the start", subj)
		}
	}
	data := make([]byte, 64<<10)
	n := 0
	for !p.Congested("inbox") {
		if n++; n > 1000 {
			t.Fatal("never congested")
		}
		p.Deliver("inbox", "seen", nil, nil, data)
		p.Flush()
	}
	if !p.Congested("inbox.queue") || p.Congested("nobody") {
		t.Error("congestion is a client's, whatever it subscribes to")
	}
	want := n * (len("MSG seen 1 65536\r\n\r\n") + len(data))
	if _, err := io.CopyN(io.Discard, r.r, int64(want)); err != nil {
		t.Fatal(err)
	}
	testwait.Until(t, "what was read is no longer pending", func() bool { return !p.Congested("inbox") })
	if st := s.Stats(); st.SlowConsumers != 0 {
		t.Errorf("%+v", st)
	}
}

// TestListeners checks that a wildcard observer neither congests a subject nor hides the congestion
// of its intended receiver.
func TestListeners(t *testing.T) {
	s := run(t, Options{})
	p := s.Account().NewPublisher()
	data := make([]byte, 64<<10)
	for _, tc := range []struct {
		slow, other string // the subjects of the two subscriptions
		congested   bool
	}{
		{">", "inbox.1", false},
		{"*.>", "inbox.*", false},
		{"inbox.>", "inbox.*", false},
		{">", "inbox.1 q", false},
		{"inbox.1", ">", true},
		{"inbox.*", "*.1", true},
		{"inbox.*", "inbox.*", true},
		{"inbox.1 q", "> q2", true},
		{">", "nobody", true},
	} {
		slow, other := pipeDial(t, s), rawDial(t, s)
		slow.send(quiet + "SUB " + tc.slow + " 1\r\nSUB slow 2\r\nPING\r\n")
		slow.expect("PONG\r\n")
		other.send(quiet + "SUB " + tc.other + " 1\r\nPING\r\n")
		other.expect("PONG\r\n")
		for !p.Congested("slow") {
			p.Deliver("slow", "seen", nil, nil, data)
			p.Flush()
		}
		if p.Congested("inbox.1") != tc.congested {
			t.Errorf("%+v: congested is %v", tc, !tc.congested)
		}
		_, _ = slow.conn.Close(), other.conn.Close()
		testwait.Until(t, "both have left", func() bool { return s.Stats().Connections == 0 })
	}
}

// TestHeldBackFromTheStart checks that a publisher waits for a slow client even if the goroutine
// that writes to that client has not been scheduled yet.
func TestHeldBackFromTheStart(t *testing.T) {
	s := run(t, Options{MaxPending: 4 << 20}, func(s *Server) { s.stallMax, s.stuckAfter = time.Millisecond, time.Minute })
	r := rawDial(t, s)
	r.send(quiet + "SUB inbox 1\r\nPING\r\n")
	r.expect("PONG\r\n")
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	heldBack(t, s)
}

// TestHeldBackWhileWriting checks that a publisher waits for a slow client even while a second
// publisher is flushing that client's queue, and that second publisher has not had a CPU for a long
// time.
func TestHeldBackWhileWriting(t *testing.T) {
	s := run(t, Options{MaxPending: 4 << 20}, func(s *Server) { s.stallMax = time.Millisecond })
	r := rawDial(t, s)
	r.send(quiet + "SUB inbox 1\r\nPING\r\n")
	r.expect("PONG\r\n")
	s.mu.Lock()
	var c *client
	for _, c = range s.clients {
	}
	s.mu.Unlock()
	flusher := func(is bool) (was bool) {
		c.out.mu.Lock()
		defer c.out.mu.Unlock()
		was, c.out.flushing = c.out.flushing, is
		return was
	}
	testwait.Until(t, "PONG is sent", func() bool { return !flusher(true) })
	heldBack(t, s)
	flusher(false)
	c.flush()
	r.expect("MSG inbox 1 65536\r\n")
}

// heldBack publishes until the publisher has to wait for the server's only client.
func heldBack(t *testing.T, s *Server) {
	t.Helper()
	p := s.Account().NewPublisher()
	data := make([]byte, 64<<10)
	for s.Stats().Stalls == 0 {
		p.Publish("inbox", "", nil, data)
		p.flush(true)
		if c := s.Conns(); len(c) != 1 || c[0].Pending > 2<<20 {
			t.Fatalf("nothing held the publisher back: %+v", c)
		}
	}
}
