package link

import (
	"context"
	"crypto/rand"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"petiole/internal/fleet"
	"petiole/sync/auth"
	"petiole/sync/session"
	"petiole/sync/transport"
)

// advice returns the advice on the edge, at both ends.
func advice(e *Edge, h *Hub) (texts []string) {
	for _, edges := range [][]fleet.Edge{{e.Fleet()}, h.Fleet(time.Now())} {
		r := fleet.Report{Time: time.Now(), Edges: edges}
		r.Judge()
		texts = append(texts, r.Edges[0].Advice)
	}
	return texts
}

func TestMTUShrinks(t *testing.T) {
	for name, send := range map[string]func(*site, *session.Session){
		"work at the edge":      func(s *site, _ *session.Session) { s.stream.AddN(20, 1000) },
		"a notice from the hub": func(s *site, _ *session.Session) { s.hub.Notify("news", make([]byte, 3000)) },
		"work at the hub": func(s *site, hub *session.Session) {
			if lane, err := hub.Conn().OpenLane(s.t.Context()); err == nil {
				go lane.Write(make([]byte, 100_000))
			}
		},
	} {
		for _, only := range []string{"", transport.QUIC} {
			t.Run(name+" "+only, func(t *testing.T) {
				simulateSite(t, 40*time.Millisecond, func(s *site) {
					var atHub atomic.Pointer[session.Session]
					s.runHub(func(o *HubOptions) {
						o.Services = append(o.Services, func(s *session.Session, _ *auth.Identity) { atHub.Store(s) })
					})
					s.options = func(o *EdgeOptions) {
						o.Services = append(o.Services, func(s *session.Session) { s.EnableWindow() })
					}
					e := s.runEdge(func(c *EdgeConfig) { c.Transport = only })
					time.Sleep(10 * time.Second)
					s.mtu.Store(1000)
					send(s, atHub.Load())
					time.Sleep(20 * time.Second)
					if st := e.Status(); only == "" && (!strings.Contains(st.TransportReason, "drops QUIC's large packets") || st.Exports[0].LagMsgs > 0) {
						t.Errorf("not on TCP: %+v", st)
					}
					time.Sleep(3 * time.Minute)
					for _, text := range advice(e, s.hub) {
						if strings.Contains(text, "raise its MTU") != (only != "") {
							t.Errorf("the advice is %q", text)
						}
					}
					if st, want := e.Status(), map[string]uint64{"": 2, transport.QUIC: 1}[only]; st.Connects != want || !st.Connected {
						t.Errorf("want %d connections: %+v", want, st)
					}
				})
			})
		}
	}
}

// The edge returns to QUIC soon after the path has healed. With a used-up budget it gives up a path on
// which QUIC only repeats itself.
func TestAfterANarrowPath(t *testing.T) {
	for _, usedUp := range []bool{false, true} {
		simulateSite(t, 40*time.Millisecond, func(s *site) {
			if s.refuseTCP.Store(usedUp); usedUp {
				s.usedUp()
			}
			e := s.runEdge(nil)
			time.Sleep(10 * time.Second)
			s.mtu.Store(1000)
			noise := make([]byte, 20_000)
			rand.Read(noise)
			s.stream.Add(noise)
			if time.Sleep(100 * time.Second); e.Status().Connected == usedUp {
				t.Errorf("with a used-up budget: %v: %+v", usedUp, e.Status())
			}
			s.mtu.Store(0)
			if usedUp {
				s.linkedWithin(e, 15*time.Minute)
			} else if took := s.awaitTransport(e, transport.QUIC); took > 2*time.Minute {
				t.Errorf("back after %v", took)
			}
		})
	}
}

// An edge that gets no link on a narrow path names the cause, and does not follow each knock with a dial.
func TestNarrowFromTheStart(t *testing.T) {
	simulateSite(t, 40*time.Millisecond, func(s *site) {
		s.mtu.Store(1000)
		s.refuseTCP.Store(true)
		e := s.runEdge(nil)
		time.Sleep(2 * time.Minute)
		if st := e.Status(); !strings.Contains(st.LastError, "raise its MTU") || st.Attempts > 20 {
			t.Errorf("%+v", st)
		}
		s.mtu.Store(0)
		s.linkedWithin(e, 35*time.Second)
	})
}

// No path helps against a slow disk.
func TestSlowStreamMovesNoEdge(t *testing.T) {
	simulateSite(t, 40*time.Millisecond, func(s *site) {
		s.targets.Delay = 40 * time.Second
		s.stream.AddN(5, 1000)
		e := s.runEdge(nil)
		s.targets.WaitCount(t, "PLANT", 5)
		if st := e.Status(); st.Connects != 1 || st.Attempts != 0 || st.Obstacle != "" {
			t.Errorf("%+v", st)
		}
	})
}

// cutOffWhile restarts the nodes with an obstacle that isCut decides. byEdge is false if the node asks itself.
func (c *nodes) cutOffWhile(t *testing.T, isCut func(node int, byEdge bool) bool) {
	for i, h := range c.hubs {
		h.Close()
		c.start(t, c.newHub(t, func(o *HubOptions) {
			o.Config = h.conf
			o.Config.Listen = h.Addr().String()
			o.Obstacles = func(_ context.Context, id *auth.Identity, _ []string) (o Obstacles) {
				if isCut(i, id != nil) {
					o = Obstacles{Count: 1, Text: "it is cut off"}
				}
				return o
			}
		}))
		c.hubs[i] = c.hub
		c.hub.SetNodes(c.urls)
	}
}

// The election ends after the edge has asked its own node, and before it asks the others.
func TestElectionMovesNoEdge(t *testing.T) {
	simulateNodes(t, func(t *testing.T, c *nodes) {
		var electing atomic.Bool
		c.cutOffWhile(t, func(_ int, byEdge bool) bool {
			if byEdge {
				return electing.Swap(false)
			}
			return electing.Load()
		})
		e := c.connect(t)
		electing.Store(true)
		time.Sleep(time.Minute)
		if st := e.Status(); electing.Load() || st.Connects != 1 || st.Obstacle != "" {
			t.Errorf("the edge has asked: %v: %+v", !electing.Load(), st)
		}
	})
}

// An edge with a late turn outwaits short obstacles, however many there are.
func TestEdgeSearchesAtItsTurn(t *testing.T) {
	simulateNodes(t, func(t *testing.T, c *nodes) {
		var cut atomic.Bool
		c.cutOffWhile(t, func(node int, _ bool) bool { return node == 0 && cut.Load() })
		e := c.connect(t)
		e.turn.Store(int64(1000 * turnLength))
		for range 3 {
			cut.Store(true)
			time.Sleep(20 * time.Second)
			if st := e.Status(); st.Connects != 1 || st.Obstacle == "" {
				t.Errorf("during a short obstacle: %+v", st)
			}
			cut.Store(false)
			time.Sleep(10 * time.Second)
		}
		cut.Store(true)
		time.Sleep(40 * time.Second)
		if st := e.Status(); st.Connects != 2 || st.Obstacle != "" {
			t.Errorf("after a lasting obstacle: %+v", st)
		}
	})
}

// An idle edge leaves a node that is cut off, but only for one that is not.
func TestCutOffNode(t *testing.T) {
	simulateNodes(t, func(t *testing.T, c *nodes) {
		var cut [3]atomic.Bool
		c.cutOffWhile(t, func(node int, _ bool) bool { return cut[node].Load() })
		e := c.connect(t)
		for i := range cut {
			cut[i].Store(true)
		}
		time.Sleep(time.Minute)
		for _, text := range advice(e, c.hubs[0]) {
			if st := e.Status(); st.Connects != 1 || !strings.Contains(text, "it is cut off") {
				t.Errorf("without a better node the advice is %q: %+v", text, st)
			}
		}
		cut[2].Store(false)
		time.Sleep(2 * time.Minute)
		if st := e.Status(); st.Connects != 2 || st.URL != c.urls[2] || st.Obstacle != "" || st.LastError != "" {
			t.Errorf("with a better node: %+v", st)
		}
	})
}

// What the hub sends to a lost edge does not make it notice later.
func TestHubNoticesLostEdge(t *testing.T) {
	simulateSite(t, 40*time.Millisecond, func(s *site) {
		s.runEdge(nil)
		s.stream.AddN(1, 10)
		s.targets.WaitCount(t, "PLANT", 1)
		s.line.Partition([]string{"edge"}, []string{"hub"})
		time.Sleep(15 * time.Second)
		s.hub.Notify("news", nil)
		if time.Sleep(40*time.Second + 100*time.Millisecond); s.hub.Links() != 0 {
			t.Error("the edge counts as connected after 55 s")
		}
	})
}
