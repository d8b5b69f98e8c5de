package imports

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	natsjs "github.com/nats-io/nats.go/jetstream"

	"petiole/storage"
)

var (
	seeds = flag.Int("seeds", 4, "number of random histories of an import")
	long  = flag.Bool("long", false, "use 100,000 keys and an object of 50 MB")
)

// scenario plays a random sequence of events on a real hub and a real edge: publishes, rollups,
// deletions, purges, restarts, restores, changed filters, and feeds that break after any batch.
type scenario struct {
	*rig
	lock   chan struct{} // guards the fields below, which afterBatch also uses on the goroutine that fills the import
	rand   *rand.Rand
	keys   int
	filter string
	puts   int
	busy   int             // counts down with each batch; while it is above zero, the test changes the hub's stream after a batch
	steady map[string]bool // keys that the edge must have: it had them when it was last up to date, and the hub has had them ever since
	due    map[string]bool // payloads of the hub's messages, all of which the edge's consumer must get
	seen   map[string]bool // payloads of the messages that the edge's consumer has acknowledged
	fault  error
}

func (h *scenario) failf(format string, args ...any) {
	if h.fault == nil {
		h.fault = fmt.Errorf(format, args...)
	}
}

func (h *scenario) atHub() []storage.Message { return h.hub.messages("S", h.filter) }

func (h *scenario) key() string {
	k := h.rand.IntN(h.keys)
	return fmt.Sprintf("s.%d.%d", k%2, k)
}

// act makes one random change to the hub's stream.
func (h *scenario) act() {
	all := h.hub.messages("S")
	request := func(verb, body string) {
		must(h.hub.nc.Request("$JS.API.STREAM."+verb+".S", []byte(body), time.Minute))
	}
	switch x := h.rand.IntN(100); {
	case x < 72 || len(all) == 0:
		h.puts++
		m := &nats.Msg{Subject: h.key(), Data: []byte(strconv.Itoa(h.puts))}
		if x < 5 {
			m.Header = nats.Header{natsjs.MsgRollup: {natsjs.MsgRollupSubject}}
		}
		must(h.hub.js.PublishMsg(h.ctx, m))
		h.due[string(m.Data)] = true
	case x < 88:
		request("MSG.DELETE", fmt.Sprintf(`{"seq":%d,"no_erase":true}`, all[h.rand.IntN(len(all))].Seq))
	case x < 92: // purge the oldest messages, as expiry would
		request("PURGE", fmt.Sprintf(`{"seq":%d}`, all[h.rand.IntN(min(3, len(all)))].Seq+1))
	case x < 99:
		request("PURGE", fmt.Sprintf(`{"filter":%q,"keep":%d}`, h.key(), h.rand.IntN(3)/2))
	default: // purge up to a sequence beyond the stream's end, which leaves a gap in the sequences
		request("PURGE", fmt.Sprintf(`{"seq":%d}`, all[len(all)-1].Seq+5))
	}
	h.kept()
}

// kept removes from h.steady and h.due the keys and messages that the hub no longer has, or that
// the filter excludes.
func (h *scenario) kept() {
	has := map[string]bool{}
	for _, m := range h.atHub() {
		has[m.Subject], has[string(m.Data)] = true, true
	}
	for _, set := range []map[string]bool{h.steady, h.due} {
		maps.DeleteFunc(set, func(k string, _ bool) bool { return !has[k] })
	}
}

// look checks that the edge has every key in h.steady, and reports whether the edge has the same
// messages as the hub.
func (h *scenario) look() (equal bool) {
	own := h.edge.messages("S")
	for key := range h.steady {
		if !slices.ContainsFunc(own, func(m storage.Message) bool { return m.Subject == key }) {
			h.failf("key %s is missing: the edge has %q, the hub %q", key, listing(own), listing(h.atHub()))
		}
	}
	if equal = reflect.DeepEqual(own, h.atHub()); equal && h.edgeFeeds.Status()[0].State == Current {
		for _, m := range own {
			h.steady[m.Subject] = true
		}
	}
	return equal
}

// afterBatch is called after the import has stored each batch, on the goroutine that fills the
// import.
func (h *scenario) afterBatch(f *edgeFeed) {
	h.lock <- struct{}{}
	defer func() { <-h.lock }()
	if h.look(); h.busy == 0 {
		return
	}
	h.busy--
	for range h.rand.IntN(7) {
		h.act()
	}
	if h.rand.IntN(100) < 15 {
		f.end(errAgain) // break the feed, which discards the batches in flight
	}
}

// consume fetches and acknowledges all messages available to the edge's consumer.
func (h *scenario) consume() {
	c := must(h.edge.js.Consumer(h.ctx, "S", "C"))
	for m := range must(c.FetchNoWait(1000)).Messages() {
		id := string(m.Data())
		if h.seen[id] {
			h.failf("the consumer repeats message %s", id)
		}
		h.seen[id] = true
		check(m.DoubleAck(h.ctx))
	}
}

// unlocked releases h.lock while fn runs, so that the import can make progress.
func (h *scenario) unlocked(fn func()) {
	<-h.lock
	defer func() { h.lock <- struct{}{} }()
	fn()
}

// settle waits until the edge has the same messages as the hub, and checks that the edge's consumer
// has missed none.
func (h *scenario) settle() {
	for range 240 {
		h.unlocked(func() { time.Sleep(500 * time.Millisecond) })
		if h.look() && h.edgeFeeds.Status()[0].State == Current {
			h.busy = 0
			h.consume()
			for id := range h.due {
				if !h.seen[id] {
					h.failf("the consumer has missed message %s", id)
				}
			}
			return
		}
	}
	h.failf("never equal: the edge has %q, the hub %q; %+v", listing(h.edge.messages("S")), listing(h.atHub()), h.edgeFeeds.Status())
}

func (h *scenario) run() {
	h.stream(natsjs.StreamConfig{MaxMsgsPerSubject: []int64{1, 1, 2, 5}[h.rand.IntN(4)], AllowRollup: true})
	h.imports("S")
	h.unlocked(func() {
		h.connect()
		h.await(Current, "")
		h.disconnect()
	})
	must(h.edge.js.CreateConsumer(h.ctx, "S", natsjs.ConsumerConfig{Durable: "C"}))
	chance := func(percent int) bool { return h.rand.IntN(100) < percent }
	backup := ""
	for round := 12; round >= 0 && h.fault == nil; round-- {
		for range []int{0, 0, 1, 2, 10, 30}[h.rand.IntN(6)] {
			h.act()
		}
		if chance(25) {
			backup = h.image(h.hub.dir)
		}
		for range h.rand.IntN(3) {
			h.act()
		}
		switch {
		case backup != "" && chance(20):
			h.restoreHub(backup)
			h.kept()
			for range h.rand.IntN(2) * 12 {
				h.act()
			}
		case chance(8):
			h.restoreHub(h.image(h.hub.dir))
		case chance(15):
			h.unlocked(h.killEdge)
		case chance(15):
			h.filter = []string{"s.>", "s.0.*", "s.1.*"}[h.rand.IntN(3)]
			h.imports(strings.TrimSuffix("S:"+h.filter, ":s.>"))
			h.kept()
		}
		h.busy = h.rand.IntN(10)
		if h.connect(); round == 0 || chance(50) {
			h.settle()
		} else {
			pause := time.Duration(h.rand.IntN(40)) * delay
			h.unlocked(func() { time.Sleep(pause) })
		}
		h.unlocked(h.disconnect)
		h.look()
		h.consume()
	}
	if strings.Contains(h.log.String(), errDamaged.Error()) {
		h.fault = errors.Join(h.fault, errDamaged)
	}
}

// runHistory plays the random events for that seed, and returns the first failed check.
func runHistory(t *testing.T, seed int) (fault error) {
	h := &scenario{filter: "s.>", steady: map[string]bool{}, due: map[string]bool{}, seen: map[string]bool{}}
	h.rand = rand.New(rand.NewPCG(uint64(seed), 0))
	h.keys = 2 + h.rand.IntN(12)
	simulate(t, func(*testing.T, *rig) {
		h.lock <- struct{}{}
		defer func() { <-h.lock }()
		h.run()
	}, func(r *rig) {
		h.rig, h.lock, r.stored = r, make(chan struct{}, 1), h.afterBatch
		r.hubOpts = HubOptions{minBatch: 50, maxBatch: 100, maxListed: 2}
	})
	return h.fault
}

// After random changes and failures, an import ends up equal to the hub's stream. A key that the
// hub has had all along is never missing at the edge. A consumer at the edge neither repeats nor
// misses a message.
func TestRandomHistories(t *testing.T) {
	n := *seeds
	if testing.Short() {
		n = 1
	}
	for seed := range n {
		t.Run(strconv.Itoa(seed), func(t *testing.T) {
			if fault := runHistory(t, seed); fault != nil {
				t.Error(fault)
			}
		})
	}
}

// runRestore backs up the hub, calls lost to change the hub's stream, and waits until the edge has
// imported that change. It then restores the backup, and calls again to make other changes before
// the edge reconnects. It returns an error unless the edge ends up equal to the hub. Random tests
// seldom produce streams that differ so little.
func runRestore(t *testing.T, lost, again func(*rig)) (fault error) {
	simulate(t, func(_ *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		r.publish("s.a=1", "s.a=2", "s.a=3")
		r.imports("S")
		r.connect()
		r.await(Current, "")
		backup := r.image(r.hub.dir)
		lost(r)
		r.expect("S", listing(r.hub.messages("S")))
		r.disconnect()
		r.restoreHub(backup)
		again(r)
		r.connect()
		want := listing(r.hub.messages("S"))
		if !eventually(func() bool { return listing(r.edge.messages("S")) == want }) {
			fault = fmt.Errorf("the edge has %q, the hub %q", listing(r.edge.messages("S")), want)
		} else if strings.Contains(r.log.String(), errDamaged.Error()) {
			fault = errDamaged
		}
	})
	return fault
}

// restoreOvertakes tests a restored hub that stores a different message under a sequence that the
// edge already has.
func restoreOvertakes(t *testing.T) error {
	return runRestore(t, func(r *rig) { r.publish("s.a=4") }, func(r *rig) { r.publish("s.a=5") })
}

// restoreUndeletes tests a restore that brings back a deleted message and leaves the stream's last
// sequence unchanged.
func restoreUndeletes(t *testing.T) error {
	return runRestore(t, func(r *rig) { check(must(r.hub.js.Stream(r.ctx, "S")).DeleteMsg(r.ctx, 2)) }, func(*rig) {})
}

func TestRestoreIsNoticed(t *testing.T) {
	if err := errors.Join(restoreOvertakes(t), restoreUndeletes(t)); err != nil {
		t.Error(err)
	}
}
