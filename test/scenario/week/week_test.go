package week

import (
	"bytes"
	"encoding/binary"
	"flag"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet/plan"
	"petiole/storage"
	"petiole/test/scenario"
)

var full = flag.Bool("full", false, "run days of 24 hours, and do not limit the disk")

const (
	perMinute = 60   // messages per minute; each stands for a sale
	saleSize  = 1000 // bytes per message
	warmDays  = 2    // number of simulated days that the log may take to reach its steady size
	outageDay = 4
	smallDisk = 6 << 20 // bytes for the log
)

// For a simulated week, a shop publishes its sales to a work queue. A local worker consumes them,
// and they are also exported to the hub. The shop's disk usage must not grow while the hub is
// reachable. After a day without the hub, the hub must get all sales of that day.
func TestWeek(t *testing.T) {
	minutes := 24 * 60
	if !*full {
		minutes = 20
	}
	scenario.Run(t, 1, func(world *scenario.Site) {
		t := world.T
		hub, edge := world.Hubs("", "hub")[0], world.AddEdge("shop")
		if !*full { // a small disk makes the edge recycle its log within the short days
			edge.Disk.Logs.SetCapacity(smallDisk)
		}
		edge.Configure("", "")
		edge.Start()
		s := openShop(t, connect(world, edge))
		s.join(t, hub, plan.Export{Stream: "POS", To: "SALES"})
		if !*full {
			// A stream's file grows by 2 MB at the first checkpoint that finds enough messages. Short
			// days have too few checkpoints to ensure that, so stop the edge with a backlog.
			world.Cut(edge, hub)
			s.trade(t, 3)
			edge.Stop()
			edge.Start()
			world.Net.Heal()
			time.Sleep(time.Minute)
		}

		daily := int64(minutes * perMinute * saleSize)
		var level int64
		for day := 1; day <= 7; day++ {
			if world.Net.Heal(); day == outageDay {
				world.Cut(edge, hub)
			}
			peak, kept := s.trade(t, minutes)
			t.Logf("day %d: %6d sales so far, at most %5d kept, the store takes at most %5.1f MB", day, s.sold, kept, float64(peak)/1e6)
			switch {
			case day == outageDay:
				if want := uint64(minutes * perMinute); kept != want {
					t.Errorf("day %d: the shop keeps %d sales for the hub, want %d", day, kept, want)
				}
			case day == outageDay+1: // check nothing on this day, because it starts with the backlog from the outage
			case kept > 0:
				t.Errorf("day %d: the shop keeps %d sales for a minute although the hub is reachable", day, kept)
			case day <= warmDays:
				level = max(level, peak)
			case peak > level+daily/10:
				t.Errorf("day %d: the store has grown from %d to %d bytes", day, level, peak)
			}
		}
		status, err := edge.Status()
		check(t, err)
		if x := status.Hub.Exports[0]; x.Through != s.sold || x.Lost() != 0 {
			t.Errorf("export after %d sales: %+v", s.sold, x)
		}
		verify(t, hub, s.sold)
	})
}

// sale returns the payload of the nth sale, which is incompressible.
func sale(n uint64) []byte {
	r := rand.NewPCG(n, n)
	b := make([]byte, 0, saleSize)
	for len(b) < saleSize {
		b = binary.BigEndian.AppendUint64(b, r.Uint64())
	}
	return b
}

// shop is an edge with a work queue and its worker.
type shop struct {
	*node
	queue        jetstream.Stream
	worker       jetstream.Consumer
	sold, worked uint64
}

func openShop(t *testing.T, n *node) *shop {
	t.Helper()
	s := &shop{node: n}
	var err error
	s.queue, err = s.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "POS", Subjects: []string{"pos.>"}, Retention: jetstream.WorkQueuePolicy})
	check(t, err)
	s.worker, err = s.queue.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "stock"})
	check(t, err)
	return s
}

// trade publishes sales for the given number of simulated minutes. It returns the peak size of the
// store and the peak length of the work queue, sampled each minute.
func (s *shop) trade(t *testing.T, minutes int) (disk int64, kept uint64) {
	t.Helper()
	for range minutes {
		s.sell(t)
		time.Sleep(time.Minute)
		synctest.Wait()
		info, err := s.queue.Info(t.Context())
		check(t, err)
		synctest.Wait()
		disk, kept = max(disk, s.disk(t)), max(kept, info.State.Msgs)
	}
	return disk, kept
}

// sell publishes one minute's sales, and checks that the worker receives each of them once and in
// order.
func (s *shop) sell(t *testing.T) {
	t.Helper()
	for range perMinute {
		s.sold++
		_, err := s.js.PublishAsync("pos.1.sale", sale(s.sold))
		check(t, err)
	}
	<-s.js.PublishAsyncComplete()
	batch, err := s.worker.Fetch(perMinute)
	check(t, err)
	for m := range batch.Messages() {
		if s.worked++; !bytes.Equal(m.Data(), sale(s.worked)) {
			t.Fatalf("the worker's message %d is another sale", s.worked)
		}
		check(t, m.Ack())
	}
	if s.worked != s.sold {
		t.Fatalf("the worker got %d of %d sales: %v", s.worked, s.sold, batch.Error())
	}
}

// verify checks that the hub has each sale once, in order and unchanged.
func verify(t *testing.T, hub *scenario.Machine, sold uint64) {
	t.Helper()
	sales, ok := hub.Node().Engine.Stream("SALES")
	if !ok {
		t.Fatal("the hub has no stream SALES")
	}
	var good uint64
	check(t, sales.Range(1, func(m storage.Message) bool {
		if m.Subject == "pos.1.sale" && bytes.Equal(m.Data, sale(m.Seq)) {
			good++
		}
		return true
	}))
	if all := sales.State().Msgs; good != sold || all != sold {
		t.Errorf("the hub has %d messages, %d of them right; want %d", all, good, sold)
	}
}
