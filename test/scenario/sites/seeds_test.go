package sites

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/retry"
	"petiole/internal/testkit/simnet"
	"petiole/test/scenario"
)

var (
	firstSeed = flag.Uint64("first", 1, "the first seed of TestSeeds")
	seeds     = flag.Uint64("seeds", 3, "how many seeds TestSeeds runs")
)

// tills sell in the background, and record when each sale was acknowledged.
type tills struct {
	mu    sync.Mutex
	acked map[string]time.Time
}

// sell repeats each sale at the next of the machines until it is acknowledged.
func (ts *tills) sell(ctx context.Context, w *world, name string, at ...*scenario.Machine) {
	dialer := simnet.Dialer{Host: w.Net.Host(name), Timeout: time.Second, FailIfOff: true}
	var nc *nats.Conn
	defer func() { nc.Close() }()
	publish := func(sale string, turn int) (err error) {
		if nc == nil || nc.IsClosed() {
			if nc, err = nats.Connect(at[turn%len(at)].Name, nats.SetCustomDialer(dialer), nats.SkipHostLookup(), nats.NoReconnect()); err != nil {
				return err
			}
		}
		js, err := nc.JetStream(nats.MaxWait(2 * time.Second))
		if err != nil {
			return err
		}
		return errorOf(js.Publish("pos.sale", []byte(sale), nats.MsgId(sale)))
	}
	for n, turn := 0, 0; retry.Sleep(ctx, 300*time.Millisecond); n++ {
		sale := fmt.Sprint(name, "-", n)
		for ; publish(sale, turn) != nil; turn++ {
			if nc.Close(); w.T.Failed() {
				return
			}
			time.Sleep(time.Second)
		}
		ts.mu.Lock()
		ts.acked[sale] = time.Now()
		ts.mu.Unlock()
	}
}

// checkPeriod fails the test if head office calls a time complete of which it lacks a sale.
func (ts *tills) checkPeriod(w *world) {
	until := time.Now()
	if w.office.Node() == nil || w.period(until) != "complete" {
		return
	}
	stored := w.stored()
	ts.mu.Lock()
	defer ts.mu.Unlock()
	for sale, at := range ts.acked {
		if _, found := slices.BinarySearch(stored, sale); !found && at.Before(until) {
			w.T.Fatalf("the time until %v is complete without %s of %v", until, sale, at)
		}
	}
}

// TestSeeds lets tills sell at a site and at its gateway through random faults. Odd seeds have a cluster.
// Every other one of these has the common plan, and the rest export a stream by name.
func TestSeeds(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			runSeed(t, seed, func(w *world) {
				if seed%4 == 3 {
					s := w.addPlannedShop("a", "b", "c")
					s.sellThroughFaults()
					s.putPrice("tea", "2.50")
					s.wantPrices("2.00", "2.50")
					return
				}
				retention := []nats.RetentionPolicy{nats.LimitsPolicy, nats.WorkQueuePolicy}[w.Rand.IntN(2)]
				s := w.addShop(nats.StreamConfig{Retention: retention, Metadata: map[string]string{"petiole.ingest": "true"}}, []string{"a", "b", "c"}[:1+2*(seed%2)]...)
				w.Must("empty the queue", w.office.Set("leeds", registry.Edit{Entries: exporting("SALES"), Outbox: new(retention == nats.WorkQueuePolicy)}))
				gateway := w.Edge("", "gw")
				w.join(gateway, s.nodes[0], "gw", exporting("", "pos.>"))
				s.sellThroughFaults(gateway)
			})
		})
	}
}

func (s *shop) sellThroughFaults(gateways ...*scenario.Machine) {
	all := slices.Concat([]*scenario.Machine{s.office}, gateways, s.nodes)
	s.sell(all[1], 1)
	s.wantWhole()

	ts := &tills{acked: map[string]time.Time{}}
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	var selling sync.WaitGroup
	selling.Go(func() { ts.sell(ctx, s.world, "till", s.nodes...) })
	for _, gateway := range gateways {
		selling.Go(func() { ts.sell(ctx, s.world, "scale", gateway) })
	}
	for range 8 {
		s.disturb(all)
		ts.checkPeriod(s.world)
		s.mend(all)
		ts.checkPeriod(s.world)
	}
	stop()
	selling.Wait()
	s.sold = slices.AppendSeq(s.sold, maps.Keys(ts.acked))
	s.wantWhole()
}

// disturb causes up to three faults. None of them may lose a message.
func (s *shop) disturb(all []*scenario.Machine) {
	pick := func() *scenario.Machine { return all[s.Rand.IntN(len(all))] }
	for i := range 1 + s.Rand.IntN(3) {
		m, fault := pick(), s.Rand.IntN(7)
		fmt.Fprintf(s.T.Output(), "fault %d at %s\n", fault, m.Name)
		s.Net.Host(m.Name).Resume()
		switch {
		case m.Node() == nil:
		case fault == 0:
			m.Stop()
		case fault == 1:
			m.Kill()
		case fault == 2:
			m.PowerCut()
		case fault == 3 && m != s.office:
			s.Net.Host(m.Name).Pause()
		case fault == 4 && i == 0 && len(s.nodes) > 1:
			m = s.holder()
			m.PowerCut()
			m.ReplaceDisk(nil)
		default:
			if other := pick(); other != m {
				s.Cut(m, other)
			}
		}
		time.Sleep(time.Duration(s.Rand.Int64N(int64(8 * time.Second))))
	}
}

func (s *shop) mend(all []*scenario.Machine) {
	s.Net.Heal()
	for _, m := range all {
		s.Net.Host(m.Name).Resume()
		m.Start()
	}
	for _, m := range s.nodes {
		s.wantCheck(m, "[]")
	}
}
