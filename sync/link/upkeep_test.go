package link

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/testwait"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/priority"
	"petiole/sync/session"
	"petiole/sync/transport"
)

// usedUpSession makes the edge's sessions keep the pace of a used-up budget.
func usedUpSession(s *session.Session) {
	s.Window().SetLimits(priority.Limits{Stopped: priority.SetOf(transport.UrgencyLive, transport.UrgencyBulk, transport.UrgencyBulkLow)})
}

// Notices, requests and reports keep their pace under a used-up budget, and none is lost.
func TestUpkeepIsFixed(t *testing.T) {
	simulateSite(t, 40*time.Millisecond, func(s *site) {
		var (
			current atomic.Pointer[session.Session]
			heard   sync.Map
			free    atomic.Int64
		)
		s.runHub(func(o *HubOptions) {
			o.Respond = func(context.Context, *auth.Identity, string, []byte) ([]byte, error) { return make([]byte, 500), nil }
		})
		s.options = func(o *EdgeOptions) {
			o.Config.Timing.Idle = 20 * time.Second // fewer ticks
			o.Services = append(o.Services, current.Store, usedUpSession)
			o.Disk = func() fleet.Disk { return fleet.Disk{Free: free.Load(), Limit: fmt.Sprint(free.Load())} }
			o.Respond = func(_ context.Context, _ string, data []byte) ([]byte, error) {
				heard.Store(string(data), true)
				return nil, nil
			}
		}
		e := s.runEdge(nil)
		s.linkedWithin(e, time.Second)
		ask := func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
			defer cancel()
			_, err := e.Request(ctx, "lookup", []byte("unknown"))
			return err
		}
		atHub := s.hub.conns()[0]
		flood := func(d, pause time.Duration) (mb float64) {
			before, began := s.bytes.Load(), time.Now()
			for ; time.Since(began) < d; time.Sleep(pause) {
				atHub.Notify("changed", fmt.Append(nil, free.Add(1)))
				ask(s.t.Context())
			}
			return float64(s.bytes.Load()-before) * float64(month) / float64(time.Since(began)) / 1e6
		}
		flood(3*time.Minute, time.Second) // uses up the savings
		answered := make(chan error, 1)
		go func() {
			_, err := e.Request(s.t.Context(), "refresh", nil)
			answered <- err
		}()
		mb := flood(simulated(), 30*time.Second)
		t.Logf("%.1f MB a month", mb)
		if mb > 15+3*2.6 || len(answered) == 0 || <-answered != nil {
			t.Errorf("the status is %+v", e.Status())
		}

		flood(10*time.Second, time.Second)
		s.hub.Notify("changed", []byte("revoked"))
		err := ask(session.Prompt(s.t.Context()))
		if _, ok := heard.Load("revoked"); !ok || err != nil {
			t.Errorf("the operator's change has arrived: %v; the request for it: %v", ok, err)
		}

		atHub.Notify("changed", []byte("last"))
		current.Load().Window().SetLimits(priority.Limits{})
		time.Sleep(5 * time.Second)
		if _, ok := heard.Load("last"); !ok || s.hub.Fleet(time.Now())[0].Disk.Free != free.Load() {
			t.Errorf("with a higher budget the notice has arrived: %v; the hub knows %+v", ok, s.hub.Fleet(time.Now())[0].Disk)
		}
	})
}

// The first report has the backlog that an edge starts with. Its last one passes a used-up budget.
func TestBacklogInTheFirstAndLastReport(t *testing.T) {
	simulateSite(t, 40*time.Millisecond, func(s *site) {
		var current atomic.Pointer[session.Session]
		s.options = func(o *EdgeOptions) { o.Services = append(o.Services, current.Store, usedUpSession) }
		s.stream.AddN(50, 10)
		e := s.runEdge(nil)
		reported := func() (waiting uint64, ok bool) {
			for _, edge := range s.hub.FleetAndEnded(time.Now()) {
				for _, x := range edge.Exports {
					waiting, ok = x.Waiting, !x.Inferred
				}
			}
			return waiting, ok
		}
		testwait.Until(t, "the first report", func() bool {
			_, ok := reported()
			return ok
		})
		if waiting, _ := reported(); waiting != 50 {
			t.Errorf("the first report says that %d of 50 messages wait", waiting)
		}
		current.Load().Window().Charge(priority.Reports, 100_000)
		s.stream.AddN(50, 10)
		time.Sleep(5 * time.Second)
		e.Close()
		time.Sleep(time.Second)
		if waiting, _ := reported(); waiting != 100 {
			t.Errorf("the last report says that %d of 100 messages wait", waiting)
		}
	})
}

// Periodic requests leave room for one that a client waits for, such as the first login to an account.
func TestPatientRequestsLeaveRoom(t *testing.T) {
	simulateSite(t, 40*time.Millisecond, func(s *site) {
		s.runHub(func(o *HubOptions) {
			o.Respond = func(context.Context, *auth.Identity, string, []byte) ([]byte, error) { return nil, nil }
		})
		s.options = func(o *EdgeOptions) { o.Services = append(o.Services, usedUpSession) }
		e := s.runEdge(nil)
		go func() {
			for err := error(nil); err == nil; {
				_, err = e.Request(s.t.Context(), "refresh", make([]byte, 1000))
			}
		}()
		time.Sleep(time.Minute)
		ctx, cancel := context.WithTimeout(s.t.Context(), time.Second)
		defer cancel()
		if _, err := e.Request(ctx, "lookup", nil); err != nil {
			t.Error(err)
		}
	})
}

// An edge handles each notice of a burst, however slowly.
func TestBurstOfNotices(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		var handled atomic.Int32
		e := r.edge(t, r.url(), func(o *EdgeOptions) {
			o.Respond = func(context.Context, string, []byte) ([]byte, error) {
				time.Sleep(time.Second)
				handled.Add(1)
				return nil, nil
			}
		})
		e.Await(t.Context())
		time.Sleep(time.Second)
		for range 100 {
			r.hub.Notify("changed", nil)
		}
		if time.Sleep(2 * time.Second); handled.Load() != 100 {
			t.Errorf("%d of 100", handled.Load())
		}
	})
}

// However often links end, and whatever each costs, a used-up budget loses only the idle link and 25 MB.
func TestCostOfFlapping(t *testing.T) {
	effort.Long(t)
	for name, c := range map[string]struct {
		up, down time.Duration
		plan     int // bytes that the hub sends on each link
	}{
		"at once":      {5 * time.Second, 0, 0},
		"large plan":   {5 * time.Second, 0, 20_000},
		"with outages": {15 * time.Minute, 2 * time.Minute, 0},
	} {
		t.Run(name, func(t *testing.T) {
			simulateSite(t, 40*time.Millisecond, func(s *site) {
				var flapping atomic.Bool
				s.usedUp()
				s.runHub(func(o *HubOptions) {
					o.Services = append(o.Services, func(link *session.Session, _ *auth.Identity) {
						link.Register(session.Service{Start: func() {
							link.NotifyNow("large", make([]byte, c.plan))
							link.Go(func() error {
								if !retry.Sleep(link.Context(), c.up) || !flapping.Load() {
									return nil
								}
								if c.down > 0 {
									time.AfterFunc(50*time.Millisecond, func() { s.line.Partition([]string{"edge"}, []string{"hub"}) })
									time.AfterFunc(c.down, s.line.Heal)
								}
								return &frame.Error{Code: frame.CodeShutdown}
							})
						}})
					})
				})
				flapping.Store(true)
				e := s.runEdge(func(c *EdgeConfig) { c.Timing.Idle = time.Minute }) // fewer ticks
				time.Sleep(4 * time.Hour)                                           // uses up the savings
				before := e.Status().Connects
				mb := s.monthly(simulated())
				each := simulated() / time.Duration(max(e.Status().Connects-before, 1))
				t.Logf("%.1f MB a month, a link every %v", mb, each.Round(time.Second))
				// A sample may end just after a link, so it gets that on top.
				if limit := 12.4 + 25 + float64(10_000+c.plan)*float64(month/simulated())/1e6; mb > limit || each > 45*time.Minute {
					t.Errorf("want at most %.1f MB: %+v", limit, e.Status())
				}
				flapping.Store(false)
				s.linkedWithin(e, time.Hour)
			})
		})
	}
}

// Links with traffic of high priority do not use up the allowance.
func TestHighPriorityLinksAreFree(t *testing.T) {
	simulateSite(t, 40*time.Millisecond, func(s *site) {
		s.usedUp()
		usedUp := s.options
		s.options = func(o *EdgeOptions) {
			usedUp(o)
			o.Config.NoCompression, o.Config.Exports[0].Priority = true, plan.High
		}
		e := s.runEdge(nil)
		for i := range 20 {
			s.stream.AddN(1, 50_000)
			s.linkedWithin(e, 2*time.Second)
			s.targets.WaitCount(s.t, "PLANT", i+1)
			s.hub.conns()[0].Cancel(&frame.Error{Code: frame.CodeShutdown})
			time.Sleep(time.Second)
		}
	})
}

// A message of high priority does not wait until earlier links are paid for.
func TestHighPriorityPassesTheAllowance(t *testing.T) {
	simulateSite(t, 40*time.Millisecond, func(s *site) {
		s.usedUp()
		usedUp := s.options
		s.options = func(o *EdgeOptions) {
			usedUp(o)
			o.Config.Exports[0].Priority = plan.High
		}
		e := s.runEdge(nil)
		for links := 0; ; links++ { // until the savings are gone
			if time.Sleep(time.Minute); !e.Status().Connected {
				break
			}
			if links == 1000 {
				t.Fatal("the allowance has no end")
			}
			c := s.hub.conns()[0]
			c.NotifyNow("large", make([]byte, 45_000))
			time.Sleep(time.Second)
			c.Cancel(&frame.Error{Code: frame.CodeShutdown})
		}
		if text := e.Status().LastError; !strings.Contains(text, unpaidLinks) {
			t.Errorf("the status says %q", text)
		}
		s.stream.AddN(1, 10)
		s.linkedWithin(e, 30*time.Second)
		s.targets.WaitCount(t, "PLANT", 1)
	})
}

// An edge with a live entry or an import of high priority links at once, however often links end.
func TestUrgentEdgeKeepsLinking(t *testing.T) {
	simulateSite(t, 40*time.Millisecond, func(s *site) {
		s.usedUp()
		usedUp := s.options
		s.options = func(o *EdgeOptions) {
			usedUp(o)
			o.Urgent = func() bool { return true }
		}
		e := s.runEdge(nil)
		const size = 45_000
		for range 2 * upkeepSavings / size {
			s.linkedWithin(e, 2*time.Second)
			c := s.hub.conns()[0]
			c.NotifyNow("large", make([]byte, size))
			time.Sleep(time.Second)
			c.Cancel(&frame.Error{Code: frame.CodeShutdown})
			time.Sleep(time.Second)
		}
	})
}
