package pool_test

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"reflect"
	"strconv"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	engine "petiole/internal/jetstream"
	"petiole/storage"
)

var histories = flag.Int("histories", 1, "number of random histories of imports from a cluster")

// shop is an edge that imports JOBS, and has a durable consumer on it.
type shop struct {
	stream   *engine.Stream
	consumer jetstream.Consumer
	steady   map[string]bool // keys that the shop has had, and that the test has not removed since
	seen     map[string]bool // payloads that the consumer has acknowledged
}

// importHistory changes a replicated stream at random while its leaders come and go. The model in
// sync/imports covers restores and filters, with a single hub.
type importHistory struct {
	*rig
	rand    *rand.Rand
	clients [3]jetstream.JetStream
	shops   []*shop
	puts    int
	removed map[string]bool // keys that the hub may have lacked since all were last equal
}

func (r *rig) messages(s *engine.Stream) (list []storage.Message) {
	r.check(s.Range(0, func(m storage.Message) bool {
		m.Data, m.Header = append([]byte(nil), m.Data...), append([]byte(nil), m.Header...)
		list = append(list, m)
		return true
	}))
	return list
}

func (h *importHistory) atHub() []storage.Message {
	s, _ := h.Nodes[h.Leader("JOBS")].Engine.Stream("JOBS")
	return h.messages(s)
}

// change makes one random change through the leader. It may fail, because a leader may be leaving.
func (h *importHistory) change() {
	all, js := h.atHub(), h.clients[h.Leader("JOBS")]
	ctx, cancel := context.WithTimeout(h.t.Context(), time.Second)
	defer cancel()
	x := h.rand.IntN(10)
	if x < 7 || len(all) == 0 {
		h.puts++
		_, _ = js.Publish(ctx, fmt.Sprint("jobs.", h.rand.IntN(8)), []byte(strconv.Itoa(h.puts)))
		return
	}
	m := all[h.rand.IntN(len(all))]
	verb, body := "MSG.DELETE", fmt.Sprintf(`{"seq":%d,"no_erase":true}`, m.Seq)
	if x == 9 {
		verb, body = "PURGE", fmt.Sprintf(`{"filter":%q}`, m.Subject)
	}
	h.removed[m.Subject] = true
	_, _ = js.Conn().RequestWithContext(ctx, "$JS.API.STREAM."+verb+".JOBS", []byte(body))
}

// look checks that no shop has lost a key that the hub has kept, and lets the consumers read.
func (h *importHistory) look() {
	for i, s := range h.shops {
		has := map[string]bool{}
		for _, m := range h.messages(s.stream) {
			has[m.Subject] = true
		}
		for key := range s.steady {
			if !has[key] && !h.removed[key] {
				h.t.Fatalf("shop %d has lost key %s", i, key)
			}
		}
		s.steady = has
		for m := range must(s.consumer.FetchNoWait(100)).Messages() {
			if s.seen[string(m.Data())] {
				h.t.Fatalf("the consumer of shop %d repeats message %s", i, m.Data())
			}
			s.seen[string(m.Data())] = true
			h.check(m.DoubleAck(h.t.Context()))
		}
	}
}

func (h *importHistory) changeForAWhile() {
	for range h.rand.IntN(12) {
		h.change()
		time.Sleep(time.Duration(h.rand.IntN(80)) * time.Millisecond)
		h.look()
	}
}

// settle waits until each shop equals the hub, and checks that its consumer has missed nothing.
func (h *importHistory) settle() {
	for i, s := range h.shops {
		h.Await(fmt.Sprint("shop ", i, " equals the hub"), func() bool {
			time.Sleep(200 * time.Millisecond)
			return reflect.DeepEqual(h.messages(s.stream), h.atHub())
		})
	}
	h.look()
	clear(h.removed)
	for _, m := range h.atHub() {
		for i, s := range h.shops {
			if !s.seen[string(m.Data)] {
				h.t.Fatalf("the consumer of shop %d has missed message %s", i, m.Data)
			}
		}
	}
}

func (h *importHistory) run() {
	for i := range h.clients {
		h.clients[i] = h.js(i)
	}
	must(h.clients[0].CreateStream(h.t.Context(), jetstream.StreamConfig{
		Name: "JOBS", Subjects: []string{"jobs.*"}, Replicas: 3, MaxMsgsPerSubject: 1 + h.rand.Int64N(3),
	}))
	var engines []*engine.Engine
	for i := range h.Nodes {
		_, e, b := h.importer(i)
		s := &shop{seen: map[string]bool{}}
		h.Await("the import appears", func() (ok bool) { s.stream, ok = e.Stream("JOBS"); return ok })
		nc := must(nats.Connect("", nats.InProcessServer(b)))
		h.t.Cleanup(nc.Close)
		s.consumer = must(must(jetstream.New(nc)).CreateConsumer(h.t.Context(), "JOBS", jetstream.ConsumerConfig{Durable: "C"}))
		h.shops, engines = append(h.shops, s), append(engines, e)
	}
	for round := 5; round >= 0; round-- {
		h.changeForAWhile()
		switch node := h.Leader("JOBS"); h.rand.IntN(4) {
		case 0:
			_, _ = h.clients[node].Conn().Request("$JS.API.STREAM.LEADER.STEPDOWN.JOBS", nil, time.Second) // it fails while the followers lag
		case 1: // kill a node that only relays
			node = (node + 1 + h.rand.IntN(2)) % 3
			fallthrough
		default:
			h.clients[node].Conn().Close()
			h.kill(node)
			h.changeForAWhile()
			h.restart(node)
			h.Ready()
			h.clients[node] = h.js(node)
		}
		if h.changeForAWhile(); round == 0 || h.rand.IntN(3) == 0 {
			h.settle()
		}
	}
	for i, e := range engines {
		if s, _ := e.Stream("JOBS"); s != h.shops[i].stream {
			h.t.Errorf("shop %d has read the stream again", i)
		}
	}
}

// Through kills and changes of leader, the imports of edges at all nodes end up equal to the hub's
// stream without being rebuilt. No key that the hub kept is missing meanwhile, and no consumer
// repeats or misses a message.
func TestImportHistories(t *testing.T) {
	for seed := range *histories {
		t.Run(strconv.Itoa(seed), func(t *testing.T) {
			simulate(t, nil, func(_ *testing.T, r *rig) {
				(&importHistory{rig: r, rand: rand.New(rand.NewPCG(uint64(seed), 0)), removed: map[string]bool{}}).run()
			})
		})
	}
}
