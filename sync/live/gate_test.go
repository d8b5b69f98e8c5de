package live

import (
	"crypto/rand"
	"fmt"
	"testing"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/linktest"
	"petiole/internal/testkit/simnet"
	"petiole/internal/testkit/testwait"
	"petiole/sync/budget"
	"petiole/sync/link"
	"petiole/sync/priority"
	"petiole/sync/transport"
	"petiole/sync/transport/quic"
)

func noise(n int) []byte {
	b := make([]byte, n)
	rand.Read(b)
	return b
}

func (r *lineRig) wire() int64 {
	return r.hosts.WireBytes("edge", "hub") + r.hosts.WireBytes("hub", "edge")
}

// exported returns the edge's stream for an export.
func exported(o *link.EdgeOptions, i int) *linktest.Stream {
	s, _ := o.Sources.Stream("", o.Config.Exports[i].Stream)
	return s.(*linktest.Stream)
}

// Whatever is sent, and however fast the line is, the month ends within 200 kB of the budget.
func TestBudgetIsACeiling(t *testing.T) {
	const monthly = 1_000_000
	burst := func(c client, subject string, n, size int) {
		for range n {
			c.r.must(c.Publish(subject, noise(size)))
		}
	}
	var meter *budget.Meter
	var stream *linktest.Stream
	for name, send := range map[string]func(*testing.T, *lineRig){
		"an object": func(_ *testing.T, r *lineRig) {
			r.rights.Store(permit("{name}.>", "{name}.> $O.F.>"))
			r.nodes[0].link.Review()
			r.shop.live.Set(&plan.Settings{Live: []plan.Live{{Down: "$O.F.>"}}})
			r.atEdge.serve("$O.F.>", "", "")
			time.Sleep(time.Second)
			burst(r.atHub, "$O.F.C.id", 30, 128<<10)
		},
		"large messages both ways": func(_ *testing.T, r *lineRig) {
			burst(r.atHub, "shop.cmd.x", 1, 700_000)
			burst(r.atEdge, "log.x", 1, 700_000)
		},
		"live messages use it up": func(t *testing.T, r *lineRig) {
			for range 15 {
				burst(r.atEdge, "log.x", 1, 100_000)
				time.Sleep(time.Second)
			}
			if b := meter.Fleet(); !b.StopsLive() {
				t.Errorf("the budget is %v", b)
			}
		},
		"an exported message": func(t *testing.T, r *lineRig) {
			stream.Add(noise(600_000), noise(600_000))
			time.Sleep(time.Minute)
			if x, n := r.shop.link.Status().Exports[0], r.targets.Count("PLANTS0"); x.Paused != fleet.TooLarge || n != 1 || r.wire() > 750_000 {
				t.Errorf("%d messages have arrived, in %d bytes: %+v", n, r.wire(), x)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			sc := scenario{transport: "quic", line: simnet.Line{Rate: 100_000 * kbit}, rtt: 80 * time.Millisecond}
			sc.edit = func(o *link.EdgeOptions) {
				meter, stream = budget.New(linktest.NewStates(), nil), exported(o, 0)
				meter.Set(&plan.Settings{Budget: plan.Budget{Monthly: monthly}})
				o.Transport.(*quic.Transport).Count = meter.Count
				o.Services, o.Budget = append(o.Services, meter.Attach), meter.Fleet
			}
			sc.run(t, func(t *testing.T, r *lineRig) {
				defer meter.Close()
				r.atHub.serve("shop.log.>", "", "hub")
				time.Sleep(time.Second)
				send(t, r)
				time.Sleep(time.Minute)
				if used := r.wire(); used < monthly*6/10 || used > monthly+200_000 {
					t.Errorf("the line has carried %d bytes", used)
				}
				meter.Set(&plan.Settings{Budget: plan.Budget{Monthly: 2 * monthly}})
				testwait.Until(t, "the rest of the export", func() bool { return uint64(r.targets.Count("PLANTS0")) == stream.DurableState().Last })
			})
		})
	}
}

// Subscriptions that come and go use little of a used-up budget. Those of high priority cross at once.
func TestInterestIsUpkeep(t *testing.T) {
	sc := scenario{transport: "quic", rtt: 40 * time.Millisecond}
	sc.run(t, func(t *testing.T, r *lineRig) {
		r.setLimits(priority.Limits{Stopped: priority.SetOf(transport.UrgencyLive, transport.UrgencyBulk, transport.UrgencyBulkLow)})
		time.Sleep(time.Minute)
		const seconds = 600
		before := r.wire()
		for i := range seconds {
			sub := r.atHub.serve(fmt.Sprint("shop.log.", i), "", "")
			time.Sleep(time.Second)
			r.must(sub.Unsubscribe())
		}
		if mb := (r.wire() - before) * 30 * 86400 / seconds / 1e6; mb > 20 {
			t.Errorf("%d MB a month", mb)
		}
		r.atHub.serve("shop.alarm.beat", "", "")
		time.Sleep(time.Second)
		beats := func(churn int) int64 {
			before := r.wire()
			for i := range 50 {
				for k := range churn {
					defer r.atEdge.serve(fmt.Sprintf("cmd.%d.%d.%x", i, k, noise(40)), "", "").Unsubscribe()
				}
				time.Sleep(time.Second)
				r.atEdge.publish("alarm.beat")
			}
			return r.wire() - before
		}
		if alone, both := beats(0), beats(4); both > alone+50*20 {
			t.Errorf("messages of high priority take %d bytes, and %d beside new subscriptions", alone, both)
		}
		r.atHub.serve("shop.log.last", "", "hub")
		got := r.atHub.listen("shop.alarm.fire", "firemen")
		time.Sleep(sc.rtt)
		r.atEdge.publish("alarm.fire")
		equal(t, "an alarm", got(), "shop.alarm.fire")
		r.setLimits(priority.Limits{})
		time.Sleep(2 * sc.rtt)
		r.atEdge.expect("log.last", "hub shop.log.last")
	})
}

// At the lowest rate a large message of high priority overtakes two of low priority, and each crosses once.
func TestLargeMessagesAtTheLowestRate(t *testing.T) {
	const size, rate = 140_000, 4 * kbit
	var streams []*linktest.Stream
	sc := scenario{transport: "quic", rtt: 40 * time.Millisecond, onlyExports: true, priorities: []plan.Priority{plan.High, plan.Low, plan.Low}, limits: priority.Limits{Rate: rate}}
	sc.edit = func(o *link.EdgeOptions) {
		streams = []*linktest.Stream{exported(o, 0), exported(o, 1), exported(o, 2)}
	}
	sc.run(t, func(t *testing.T, r *lineRig) {
		streams[1].Add(noise(size))
		streams[2].Add(noise(size))
		time.Sleep(2 * size / rate * time.Second) // their first frames have arrived
		streams[0].Add(noise(size))
		for i, want := range []string{"1 0 0", "1 1 1"} {
			time.Sleep(size / rate * time.Second * time.Duration(17+i*3) / 10)
			equal(t, "stored", fmt.Sprint(r.targets.Count("PLANTS0"), r.targets.Count("PLANTS1"), r.targets.Count("PLANTS2")), want)
		}
		for _, x := range r.shop.link.Status().Exports {
			equal(t, "the error of "+x.To, x.LastError, "")
		}
	})
}
