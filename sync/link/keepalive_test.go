package link

import (
	"bufio"
	"io"
	"math"
	"net"
	"net/http"
	"testing"
	"time"

	"petiole/sync/transport"
)

// expectIdleCost checks the interval, and that the status knows what it costs.
func (s *site) expectIdleCost(e *Edge, interval time.Duration, most float64) {
	s.t.Helper()
	connects, mb := e.Status().Connects, s.monthly(10*interval)
	st := e.Status()
	s.t.Logf("%s each %v: %.1f MB a month, and the status says %.1f", st.Transport, st.KeepAlive, mb, float64(st.IdleCost)/1e6)
	if st.KeepAlive != interval || st.Connects != connects || mb > most || math.Abs(float64(st.IdleCost)/1e6-mb) > mb/5 {
		s.t.Errorf("want a ping each %v on one connection, and at most %v MB", interval, most)
	}
}

func TestKeepAlive(t *testing.T) {
	for _, c := range []struct {
		transport     string
		set, interval time.Duration
		most          float64
	}{
		{transport.QUIC, 0, 25 * time.Second, 15},
		{transport.TCP, 0, 55 * time.Second, 15},
		{transport.QUIC, 10 * time.Second, 10 * time.Second, 40},
		{transport.QUIC, 55 * time.Second, 45 * time.Second, 10},
		{transport.TCP, 20 * time.Second, 20 * time.Second, 35},
	} {
		simulateSite(t, 40*time.Millisecond, func(s *site) {
			e := s.runEdge(func(o *EdgeConfig) { o.Transport, o.KeepAlive = c.transport, c.set })
			time.Sleep(2 * time.Minute)
			s.expectIdleCost(e, c.interval, c.most)
		})
	}
}

// monthlyWithWatermarks is monthly with a watermark in each quarter of an hour.
func (s *site) monthlyWithWatermarks() (mb float64) {
	const quarters = 8
	m := &watermarkRig{rig: s.rig, t: s.t}
	for range quarters {
		asked := make(chan time.Time, 1)
		time.AfterFunc(1234567*time.Microsecond, func() { asked <- m.ask(0) })
		mb += s.monthly(15*time.Minute+54321*time.Microsecond) / quarters
		if watermark := m.seen().Exports[0].Watermark; !watermark.Through.Equal(<-asked) {
			s.t.Fatalf("got the mark %v", watermark)
		}
	}
	return mb
}

func TestIdleLinkWithMarks(t *testing.T) {
	for name, most := range map[string]float64{transport.QUIC: 15, transport.TCP: 15} {
		simulateSite(t, 40*time.Millisecond, func(s *site) {
			s.runEdge(func(o *EdgeConfig) { o.Transport = name })
			time.Sleep(2 * time.Minute)
			without, with := s.monthly(15*time.Minute), s.monthlyWithWatermarks()
			s.t.Logf("%s: %.1f MB a month with marks, and %.1f without", name, with, without)
			if with > min(most, without+2) {
				s.t.Fail()
			}
		})
	}
}

// One change of the port is enough, and a restart forgets nothing.
func TestNATForgets(t *testing.T) {
	simulateSite(t, 40*time.Millisecond, func(s *site) {
		s.forgets.Store(int64(20 * time.Second))
		e := s.runEdge(nil)
		time.Sleep(38 * time.Second)
		s.expectIdleCost(e, 15*time.Second, 30)
		e.Close()
		e = s.runEdge(nil)
		time.Sleep(10 * time.Second)
		s.expectIdleCost(e, 15*time.Second, 30)
	})
}

// A firewall may forget a connection, and keep its port.
func TestFirewallForgets(t *testing.T) {
	for closes, want := range map[time.Duration]time.Duration{20 * time.Second: 15 * time.Second, 30 * time.Second: DefaultPing} {
		simulateSite(t, 40*time.Millisecond, func(s *site) {
			s.closes.Store(int64(closes))
			e := s.runEdge(nil)
			time.Sleep(3 * time.Minute)
			s.expectIdleCost(e, want, 30)
		})
	}
}

// The edge also learns from pauses that its own traffic ends before a ping is due.
func TestNATForgetsBetweenMessages(t *testing.T) {
	simulateSite(t, 40*time.Millisecond, func(s *site) {
		s.forgets.Store(int64(10 * time.Second))
		e := s.runEdge(nil)
		for range 5 {
			time.Sleep(15 * time.Second)
			s.stream.AddN(1, 10)
		}
		if got := e.Status().KeepAlive; got >= 10*time.Second || got < 7*time.Second {
			s.t.Errorf("the interval is %v", got)
		}
	})
}

// A cut that ends just after the session looks like a forgetful path. Two cost one step at most, and
// none on a path that has just kept a whole interval.
func TestCutsKeepTheInterval(t *testing.T) {
	for idle, want := range map[time.Duration]time.Duration{0: 33 * time.Second, 2 * time.Minute: 55 * time.Second} {
		simulateSite(t, 40*time.Millisecond, func(s *site) {
			e := s.runEdge(func(c *EdgeConfig) { c.Transport = transport.TCP })
			time.Sleep(idle)
			s.stream.AddN(1, 10)
			for range 2 {
				time.Sleep(8 * time.Second)
				s.line.Partition([]string{"edge"}, []string{"hub"})
				s.stream.AddN(1, 10)
				time.Sleep(11500 * time.Millisecond)
				s.line.Heal()
				time.Sleep(3 * time.Second)
			}
			if st := e.Status(); st.KeepAlive != want || st.Connects != 3 {
				t.Errorf("after %v: a ping each %v on connection %d, want each %v on the third", idle, st.KeepAlive, st.Connects, want)
			}
		})
	}
}

// A tick may see the bytes of the hub's validation before QUIC has counted its packet.
func TestValidationDuringATick(t *testing.T) {
	var w arrivalWatch
	for _, bytes := range []uint64{5000, 5000, 6200} {
		w.tick(transport.Stats{Arrivals: 10, BytesReceived: bytes})
	}
	after := transport.Stats{Arrivals: 13, BytesReceived: 6271}
	before, arrived := w.tick(after)
	if !arrived || !validated(&before, &after, 6) {
		t.Errorf("no validation is seen since %+v", before)
	}
}

// forgetful is a proxy's socket that gives up after 30 s without a byte from the edge.
type forgetful struct{ net.Conn }

func (f forgetful) Read(p []byte) (int, error) {
	f.SetReadDeadline(time.Now().Add(30 * time.Second))
	return f.Conn.Read(p)
}

func TestProxyForgets(t *testing.T) {
	for name, want := range map[string]time.Duration{"closes": 23 * time.Second, "drops": 20 * time.Second} {
		t.Run(name, func(t *testing.T) {
			simulateSite(t, 2*time.Millisecond, func(s *site) {
				s.serve("proxy", ":3128", func(sock net.Conn) {
					r, err := http.ReadRequest(bufio.NewReader(sock))
					if err != nil {
						return
					}
					far, err := s.line.Host("proxy").Dial(s.t.Context(), r.Host)
					if err != nil {
						return
					}
					io.WriteString(sock, "HTTP/1.1 200 OK\r\n\r\n")
					go io.Copy(sock, far)
					io.Copy(far, forgetful{sock})
					far.Close()
					if name == "drops" {
						sock.SetReadDeadline(time.Time{})
						io.Copy(io.Discard, sock)
					}
				})
				e := s.runEdge(func(c *EdgeConfig) {
					c.Transport = transport.TCP
					through("proxy:3128")(c)
				})
				time.Sleep(4 * time.Minute)
				if got := e.Status().KeepAlive; (got - want).Abs() <= time.Second { // the edge measures a pause in ticks
					want = got
				}
				s.expectIdleCost(e, want, 35)
			})
		})
	}
}

func TestPace(t *testing.T) {
	var p pace
	now := time.Now()
	for i, step := range []struct {
		after   time.Duration
		shorter int // a sign that asks for so many seconds; 0: the connection survives a pause
		want    int
	}{
		{0, 0, 0},
		{time.Minute, 15, 0}, // a proven interval survives a new address
		{time.Minute, 0, 0},
		{time.Minute, 15, 0},
		{time.Minute, 15, 15},
		{time.Minute, 9, 9},
		{23 * time.Hour, 0, 9},
		{time.Hour, 0, 15},
		{time.Minute, 5, 9}, // the trial has failed
		{23 * time.Hour, 0, 9},
		{time.Hour, 0, 15},
		{time.Minute, 0, 15},
		{24 * time.Hour, 0, 0},
		{48 * time.Hour, 0, 0},
	} {
		now = now.Add(step.after)
		if step.shorter > 0 {
			p.forgotten(now, time.Duration(step.shorter)*time.Second, true)
		} else {
			p.survived(now, DefaultPing)
		}
		if p.Interval != time.Duration(step.want)*time.Second {
			t.Fatalf("step %d: %v, want %d s", i, p.Interval, step.want)
		}
	}
}
