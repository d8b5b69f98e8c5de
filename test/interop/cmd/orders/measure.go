//go:build linux

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/udprelay"
	"petiole/test/faults/rig"
)

const (
	ordersKey = `orders: [{ to: "cmd.{user}.>", within: "3d" }]`
	fleetSize = 2000
)

// job returns the text of an order, which has 60 bytes.
func job(n int) string {
	return fmt.Sprintf(`{"job":"WO-%07d","part":"P-%05d","count":%03d,"rev":"B2"}`, n, n*7919%100_000, n*31%1000)
}

func (w *world) cpu(h *hub) time.Duration {
	u, err := h.node.Usage()
	w.Must(err)
	return u.CPU
}

// flood publishes n messages at a hub, and waits for their acknowledgements.
func (w *world) flood(h *hub, n int, message func(i int) (subject, text string)) {
	nc, err := nats.Connect(h.node.URL())
	w.Must(err)
	defer nc.Close()
	var failed atomic.Int64
	js, err := jetstream.New(nc, jetstream.WithPublishAsyncErrHandler(func(jetstream.JetStream, *nats.Msg, error) { failed.Add(1) }))
	w.Must(err)
	for i := range n {
		subject, text := message(i)
		_, err := js.PublishAsync(subject, []byte(text), jetstream.WithStallWait(rig.Patience))
		w.Must(err)
	}
	select {
	case <-js.PublishAsyncComplete():
	case <-w.Ctx.Done():
		w.Must(w.Ctx.Err())
	}
	w.expect(failed.Load() == 0, "%d of %d publishes have failed", failed.Load(), n)
}

// startFleet returns a hub and the names of its edges. Invitations stand for the edges, because they have plans too.
func (w *world) startFleet() (h *hub, edges []string) {
	h = w.startHub("hub")
	w.apply(h, `{ edges: ["*"], `+ordersKey+` }`)
	var issued struct{ Invitations []struct{ Name string } }
	out := w.Run(h.Region, "invite", "gw", "--count", strconv.Itoa(fleetSize), "--json")
	w.Must(json.Unmarshal([]byte(out), &issued))
	for _, i := range issued.Invitations {
		edges = append(edges, i.Name)
	}
	return h, edges
}

// measureIdle measures a hub before and after its fleet gets orders that stay open.
func measureIdle(w *world) {
	const open, aim = 100_000, 1.0 / 20
	h, edges := w.startFleet()
	without := w.idleShare(h)
	w.flood(h, open, func(i int) (subject, text string) {
		return fmt.Sprintf("orders.%s.cmd.press%d.job", edges[i%fleetSize], i/fleetSize%10), job(i)
	})
	w.Run(h.Region, "status", "--check") // all orders have a route
	with := w.idleShare(h)
	u, err := h.node.Usage()
	w.Must(err)
	fmt.Printf("orders: with %d plans, an idle hub takes %.2f %% of a core, and with %d open orders %.2f %% and %d MiB\n", fleetSize, 100*without, open, 100*with, u.Anon>>20)
	w.expect(with-without < aim, "the orders take more than %v of a core", aim)
}

// idleShare returns the share of a core that a hub takes for a minute, with a status and a scrape every 15 s.
func (w *world) idleShare(h *hub) float64 {
	began, before := time.Now(), w.cpu(h)
	for range 4 {
		w.Run(h.Region, "status")
		response, err := http.Get("http://" + h.http + "/metrics")
		w.Must(err)
		_, err = io.Copy(io.Discard, response.Body)
		response.Body.Close()
		w.expect(err == nil && response.StatusCode == http.StatusOK, "the metrics: %s, %v", response.Status, err)
		w.Must(rig.Pause(w.Ctx, 15*time.Second))
	}
	return (w.cpu(h) - before).Seconds() / time.Since(began).Seconds()
}

// measureRestart kills a hub whose only open order is older than all receipts. Cancellations write those, because
// machines would take hours. Their texts are long, to match the size of a receipt with its origin headers.
func measureRestart(w *world) {
	const atOnce = 100_000
	h, edges := w.startFleet()
	w.Must(publishByNATS(w.Ctx, h, "orders."+edges[0]+".cmd.lathe.job", job(0)))
	for done := 0; done < w.receipts; done += atOnce {
		w.flood(h, min(atOnce, w.receipts-done), func(i int) (subject, text string) {
			return "orders." + edges[i%fleetSize] + ".cmd.press.job", strings.Repeat(job(done+i), 4)
		})
		_, err := h.Command(w.Ctx, "orders", "cancel", "orders.*.cmd.press.job")
		w.Must(err)
	}
	stored, _, err := rig.StreamLastAt(w.Ctx, h.node.URL(), "ORDERS_RECEIPTS")
	w.Must(err)
	w.expect(stored == uint64(w.receipts), "the hub has %d of %d receipts", stored, w.receipts)

	h.node.Kill()
	w.Must(h.Start(h.node))
	w.awaitOpen(h, 1)
	took, cpu := time.Since(h.node.Started()), w.cpu(h)
	_, size := h.node.LargestFile()
	fmt.Printf("orders: with %d receipts in %d MB, a killed hub answers after %.1f s, and %.1f s of processor time\n", stored, size/1e6, took.Seconds(), cpu.Seconds())
	w.expect(took < time.Minute, "that is over a minute")
}

// bench is a hub with a publisher, and a gateway whose machine gets both orders and plain commands.
type bench struct {
	*world
	hub       *hub
	publisher mqtt.Client
	arrived   chan time.Time
	sent      int
}

// The two ways to the bench's machine.
var (
	byOrder   = "orders.gw.cmd." + kinds[0].String() + ".job"
	byDeliver = "gw.cmd." + kinds[0].String() + ".job"
)

// newBench returns when both ways work. The gateway finds its hub at the address link.
func (w *world) newBench(h *hub, link string) *bench {
	w.Must(h.Ask(w.Ctx, func(ctx context.Context, js jetstream.JetStream) error {
		_, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "CMD", Subjects: []string{"gw.cmd.>"}})
		return err
	}))
	w.apply(h,
		`{ edges: [gw], prefix: "{name}", imports: [{ stream: CMD, filter: "{name}.cmd.>", deliver: true }], `+ordersKey+` }`,
		`{ edges: [other], `+ordersKey+` }`)
	client, err := connectPaho(w.Ctx, h)
	w.Must(err)
	b := &bench{world: w, hub: h, publisher: client, arrived: make(chan time.Time, 1000)}
	m := &machine{kind: kinds[0], gateway: w.addGateway(h, "gw", "--url", link)}
	m.work = func() { b.arrived <- time.Now() }
	m.switchOn(w.Ctx)
	b.send(byOrder, 1) // waits for the machine
	b.send(byDeliver, 1)
	return b
}

// send publishes n messages at once, and returns the time until the machine has the last.
func (b *bench) send(subject string, n int) (took time.Duration) {
	began := time.Now()
	for range n {
		b.sent++
		b.publisher.Publish(topicOf(subject), 1, false, job(b.sent))
	}
	for range n {
		select {
		case at := <-b.arrived:
			took = at.Sub(began)
		case <-time.After(rig.Patience):
			b.Must(fmt.Errorf("a message on %s has not arrived", subject))
		}
	}
	return took
}

// settleTime outlasts the hub's timers, which collect a stream's changes. Within them, a message's delay would depend on
// when the last one came.
const settleTime = 400 * time.Millisecond

// measureDelay times the two ways in turns.
func measureDelay(w *world) {
	h := w.startHub("hub")
	b := w.newBench(h, h.link)
	ratio := b.compare(1, 40)
	b.compare(100, 5)
	w.expect(ratio <= 2, "a single order is over twice as late as a command through deliver")
}

// compare returns the ratio of the median times that n messages take.
func (b *bench) compare(n, rounds int) float64 {
	times := map[string][]time.Duration{}
	for range rounds {
		for _, way := range []string{byOrder, byDeliver} {
			b.Must(rig.Pause(b.Ctx, settleTime))
			times[way] = append(times[way], b.send(way, n).Round(10*time.Microsecond))
		}
	}
	orders, plain := slices.Sorted(slices.Values(times[byOrder])), slices.Sorted(slices.Values(times[byDeliver]))
	median, high := rounds/2, rounds*9/10
	ratio := orders[median].Seconds() / plain[median].Seconds()
	fmt.Printf("orders: %d at once take %v, and through deliver %v: ratio %.2f; 90th percentiles %v and %v\n", n, orders[median], plain[median], ratio, orders[high], plain[high])
	return ratio
}

// meter counts the bytes of a link over QUIC, with the headers of IPv4 and UDP.
type meter struct {
	*udprelay.Relay
	down, up atomic.Int64
}

func (w *world) newMeter(h *hub) *meter {
	const headers = 20 + 8
	relay, err := udprelay.New(h.link)
	w.Must(err)
	context.AfterFunc(w.Ctx, func() { relay.Close() })
	m := &meter{Relay: relay}
	relay.OnDown(func(size int) { m.down.Add(int64(size + headers)) })
	relay.OnUp(func(size int) { m.up.Add(int64(size + headers)) })
	return m
}

// awaitQuiet waits until no packet has passed for a while.
func (w *world) awaitQuiet(m *meter, d time.Duration) {
	for last := int64(-1); last != m.down.Load()+m.up.Load(); {
		last = m.down.Load() + m.up.Load()
		w.Must(rig.Pause(w.Ctx, d))
	}
}

// measureBytes counts what single orders cost on their gateway's link, and on that of another gateway.
func measureBytes(w *world) {
	h := w.startHub("hub")
	own, other := w.newMeter(h), w.newMeter(h)
	b := w.newBench(h, own.Addr())
	w.addGateway(h, "other", "--url", other.Addr())
	count := func(what, subject string, atOnce, rounds int) {
		w.awaitQuiet(own, 2*time.Second)
		down, up, others := own.down.Load(), own.up.Load(), other.down.Load()+other.up.Load()
		for range rounds {
			b.send(subject, atOnce)
			w.awaitQuiet(own, settleTime)
		}
		n := int64(atOnce * rounds)
		down, up, others = own.down.Load()-down, own.up.Load()-up, other.down.Load()+other.up.Load()-others
		w.expect(down > 0, "the link does not pass the relay")
		fmt.Printf("orders: %s: %d bytes down, %d up, and %d on another link\n", what, down/n, up/n, others/n)
	}
	count("a command through deliver", byDeliver, 1, 20)
	count("an order", byOrder, 1, 20)
	count("one of 500 at once", byOrder, 500, 1)
	var open int
	for _, more := range []int{1, 999} {
		for _, gateway := range []string{"gw", "other"} {
			w.flood(h, more, func(i int) (subject, text string) { return "orders." + gateway + ".cmd.absent.job", job(i) })
		}
		open += more
		count(fmt.Sprintf("an order after %d open ones", open), byOrder, 1, 20)
	}
	w.awaitOpen(h, 2*open)
}
