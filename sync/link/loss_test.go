package link

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/testkit/linktest"
	"petiole/internal/testkit/simnet"
	"petiole/sync/transport"
)

// A simulated TCP connection repairs its losses at full speed, as with BBR. The rig badlines has the kernel's.

// poorLine lets QUIC use about a third of it.
var poorLine = simnet.Line{Rate: 250_000, Queue: 500 * time.Millisecond, Loss: 0.03}

const poorRTT = 120 * time.Millisecond

// addBacklog stores messages that do not compress, for so many seconds of poorLine. It returns the stream's last sequence.
func (s *site) addBacklog(seconds int) int {
	random := rand.NewChaCha8([32]byte{byte(s.stream.DurableState().Last), byte(s.stream.DurableState().Last >> 8)})
	for range seconds * 10 {
		data := make([]byte, poorLine.Rate/10)
		_, _ = random.Read(data) // never fails
		s.stream.Add(data)
	}
	return int(s.stream.DurableState().Last)
}

// awaitReason waits until both ends have the text in the transport's reason. "" stands for no reason.
func (s *site) awaitReason(e *Edge, text string) time.Duration {
	s.t.Helper()
	return s.await(e, "the reason "+text, func(st EdgeStatus) bool {
		edges := s.hub.Fleet(time.Now())
		agreed := len(edges) == 1 && edges[0].TransportReason == st.TransportReason
		return agreed && strings.Contains(st.TransportReason, text) && (text != "" || st.TransportReason == "")
	})
}

func TestBacklogCrossesALossyLine(t *testing.T) {
	simulateSite(t, poorRTT, func(s *site) {
		s.line.SetLine("edge", "hub", poorLine)
		last, began, e := s.addBacklog(30), time.Now(), s.runEdge(nil)
		if took := s.awaitReason(e, "TCP port 7423 until the backlog has crossed, because lost packets slow QUIC down"); took > 15*time.Second {
			t.Errorf("the link has changed after %v", took)
		}
		if s.targets.WaitCount(t, "PLANT", last); time.Since(began) > 50*time.Second {
			t.Errorf("a backlog of 30 s has taken %v", time.Since(began))
		}
		linktest.InOrder(t, s.targets.Seqs("PLANT"), 1, uint64(last))
		if took, st := s.awaitTransport(e, transport.QUIC), e.Status(); took > 70*time.Second || st.Connects != 3 || st.LastError != "" || st.TransportReason != "" {
			t.Errorf("the link has returned after %v, with %+v", took, st)
		}
	})
}

func TestQUICStaysWhereItDoesWell(t *testing.T) {
	for name, c := range map[string]struct {
		loss    float64
		seconds int // of backlog, each 20 s
	}{"no loss": {0, 20}, "rare loss": {0.0005, 20}, "no lasting backlog": {0.03, 0}} {
		t.Run(name, func(t *testing.T) {
			simulateSite(t, 30*time.Millisecond, func(s *site) {
				line := poorLine
				line.Loss = c.loss
				s.line.SetLine("edge", "hub", line)
				e := s.runEdge(nil)
				for range 3 {
					s.addBacklog(max(c.seconds, 1))
					time.Sleep(20 * time.Second)
				}
				if st := e.Status(); st.Connects != 1 || st.TransportReason != "" {
					t.Errorf("the status is %+v", st)
				}
			})
		})
	}
}

// The link's stay on TCP grows until it outlasts the pauses.
func TestBacklogsThatComeAndGo(t *testing.T) {
	simulateSite(t, poorRTT, func(s *site) {
		s.line.SetLine("edge", "hub", poorLine)
		e, last := s.runEdge(nil), 0
		for range 6 {
			last = s.addBacklog(8)
			time.Sleep(3 * time.Minute)
		}
		linktest.InOrder(t, s.targets.Seqs("PLANT"), 1, uint64(last))
		if st := e.Status(); st.Connects != 6 || st.Transport != transport.TCP {
			t.Errorf("after six backlogs the status is %+v", st)
		}
		s.awaitTransport(e, transport.QUIC)
	})
}

// A firewall resets each TCP connection soon after its handshake. The tries become rare, and QUIC carries the backlog.
func TestChangesThatFail(t *testing.T) {
	simulateSite(t, poorRTT, func(s *site) {
		s.line.SetLine("edge", "hub", poorLine)
		last, e, resets := s.addBacklog(100), s.runEdge(nil), 0
		for began := time.Now(); s.targets.Count("PLANT") < last && time.Since(began) < time.Hour; time.Sleep(time.Second) {
			if strings.Contains(e.Status().TransportReason, "slow QUIC down") {
				s.line.Reset("edge", "hub")
				resets++
			}
		}
		if linktest.InOrder(t, s.targets.Seqs("PLANT"), 1, uint64(last)); resets < 2 || resets > 4 {
			t.Errorf("the link has tried TCP %d times", resets)
		}
	})
}

func TestLossyLinkSaysWhyItStays(t *testing.T) {
	for want, prepare := range map[string]func(*site){
		"link { carrier } rules out TCP": func(s *site) { s.options = func(o *EdgeOptions) { o.Config.Transport = transport.QUIC } },
		"the link saves its monthly budget": func(s *site) {
			s.options = func(o *EdgeOptions) { o.Budget = func() *fleet.Budget { return &fleet.Budget{Monthly: 1e9} } }
		},
		"check that TCP reaches the hub. TCP port 7423: connection refused": func(s *site) { s.refuseTCP.Store(true) },
	} {
		t.Run(want, func(t *testing.T) {
			simulateSite(t, poorRTT, func(s *site) {
				s.line.SetLine("edge", "hub", poorLine)
				prepare(s)
				last, e := s.addBacklog(8), s.runEdge(nil)
				s.awaitReason(e, "QUIC; lost packets slow the backlog down: ")
				s.awaitReason(e, want)
				s.targets.WaitCount(t, "PLANT", last)
				if took, st := s.awaitReason(e, ""), e.Status(); took > 30*time.Second || st.Connects != 1 || st.LastError != "" {
					t.Errorf("the reason has ended %v after the backlog, with %+v", took, st)
				}
			})
		})
	}
}

func TestStay(t *testing.T) {
	type step struct {
		rate    int64
		limited bool
	}
	var (
		idle, slow, fast = step{49, false}, step{50, false}, step{300, false}
		heldUp, throttle = step{199, true}, step{200, true}
	)
	for _, c := range []struct {
		name         string
		steps        []step
		over, futile bool // at the last step
	}{
		{"the backlog has crossed", []step{fast, idle, idle, idle}, true, false},
		{"another backlog follows", []step{idle, idle, fast, idle, idle}, false, false},
		{"a stream that would strain QUIC", []step{slow, slow, slow, slow}, false, false},
		{"TCP is no faster", []step{fast, heldUp, heldUp}, true, true},
		{"TCP is only slow at times", []step{heldUp, fast, heldUp, throttle, heldUp}, false, false},
		{"TCP is limited too, but UDP is throttled", []step{throttle, throttle, throttle, throttle}, false, false},
	} {
		st := stay{quic: 100, patience: 3}
		for i, s := range c.steps {
			last := i == len(c.steps)-1
			if over, futile := st.step(s.rate, s.limited); over != (last && c.over) || futile != (last && c.futile) {
				t.Errorf("%s: at step %d, over is %v and futile %v", c.name, i, over, futile)
			}
		}
	}
}
