package orders

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/fleet/order"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/enginetest"
	"petiole/storage"
)

// A script's steps are:
//
//	order                   the hub sends the press its next order; they are numbered from 1
//	drop N                  the hub removes an order, and the edge is about to confirm that
//	+a [share|qos0|full]    the client a connects with the press's login, and a keep-alive of a minute
//	-a                      its connection ends
//	a ack, a refuse         it answers its oldest offer
//	a room                  its window is no longer full
//	restart, 10s            the dispatcher starts again; time passes
//	a has 1 2               it has got exactly these orders
//	receipts ...            exactly these receipts are new
//	blocked, well           the status has, or lacks, order_blocked
func TestScripts(t *testing.T) {
	for name, script := range map[string]string{
		"one order at a time":               "order, order, +a, a has 1, a ack, a has 1 2, receipts 1:received:a",
		"a laptop takes nothing":            "+a, +b, order, order, b ack, b ack, a has 1 2, b has 1 2, a ack, receipts 1:received:b 2:received:b 1:received:a",
		"nor from a full window":            "+a full, +b, order, b ack, drop 1, 1m, a room, a has 1, receipts 1:received:b",
		"nor by a refusal":                  "+a, +b, order, b refuse, a ack, receipts 1:refused:b 1:received:a",
		"a dead connection holds up none":   "+a, order, order, +b, b ack, b ack, 5m, -a, well, b has 1 2, receipts 1:received:b 2:received:b",
		"one member of a share":             "+a share, +b share, +c, order, 1m, a has 1, b has, c has 1",
		"and the next after its end":        "+a share, +b share, order, -a, b has 1, receipts 1:unanswered:a",
		"silence has one receipt":           "+a, order, 9s, receipts, 2s, receipts 1:unanswered:a, 1m, -a, receipts",
		"a late answer counts":              "+a, order, 1m, a ack, receipts 1:unanswered:a 1:received:a",
		"an offer that was not sent":        "+a full, order, 1m, -a, receipts",
		"one that is sent late":             "+a full, order, 15s, a room, 10s, receipts 1:unanswered:a",
		"the third offer is the last":       "order, order, +a, -a, +b, -b, +c, -c, +d, d has 2, receipts 1:unanswered:a 1:unanswered:b 1:unanswered:c 1:refused:c",
		"also across restarts":              "order, order, +a, -a, restart, +b, -b, restart, +c, -c, restart, +d, d has 2",
		"and beside dead connections":       "order, +a, +b, +c, +d, -a, -b, -c, +e, e has, d ack, receipts 1:unanswered:a 1:unanswered:b 1:unanswered:c 1:refused:c 1:received:d",
		"a stop records an open offer":      "+a, order, restart, receipts 1:unanswered:a",
		"a cancellation records it at once": "+a, order, order, drop 1, receipts 1:unanswered:a, a has 1 2",
		"and withdraws a posted one":        "+a full, order, drop 1, a room, a has, receipts",
		"also beside a refusal":             "+a full, +b, order, b refuse, drop 1, a room, a has",
		"a machine that is off":             "order, 30m, well",
		"QoS 0":                             "+a qos0, order, 29s, well, 1s, blocked, 5m, blocked, -a, well",
		"mended":                            "+a qos0, order, 1m, blocked, +b, b ack, well",
		"cancelled":                         "+a qos0, order, 1m, blocked, drop 1, well",
		"the next order is blocked too":     "+a qos0, order, order, 1m, drop 1, blocked",
		"silent beyond its keep-alive":      "+a, order, 119s, well, 1s, blocked, a ack, well",
		"a later connection hides nothing":  "+a, order, 100s, +b, 20s, blocked",
		"an overdue order is not offered":   "order, 1h, +a, a has, well",
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				for step := range strings.SplitSeq(script, ", ") {
					got := r.play(step)
					synctest.Wait()
					if got != "" && got != step {
						t.Fatalf("%q, want %q", got, step)
					}
				}
			})
		})
	}
}

// rig is a dispatcher with its import, and the connections of one machine.
type rig struct {
	*testing.T
	engine   *jetstream.Engine
	orders   *jetstream.Stream
	set      *Set
	receipts uint64 // the last one that the script has seen

	mu      sync.Mutex
	clients []*client
	watcher func(account, user, clientID string)
}

var entry = plan.OrdersImport("orders.gw", plan.Orders{To: "cmd.{user}.>", Within: "1h"})

var importID = accounts.StreamID{Account: broker.GlobalAccount, Name: entry.Stream}

func newRig(t *testing.T) *rig {
	r := &rig{T: t}
	_, r.engine = enginetest.Start(t, jetstream.Options{Dir: t.TempDir()})
	orders, err := r.engine.EnsureStreamOf(importID.Account, api.StreamConfig{Name: entry.Stream, Subjects: []string{"orders.>"}})
	r.must(err)
	r.orders = orders
	r.start()
	t.Cleanup(func() { r.set.Close() })
	return r
}

// asImport lets the test write the orders, without a hub.
type asImport struct{ *jetstream.Stream }

func (asImport) SharedConfig() *api.StreamConfig { return &api.StreamConfig{Import: &api.Import{}} }

func (r *rig) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *rig) start() {
	r.set = NewSet(Options{Engine: r.engine, Clients: func() Clients { return r }, Now: time.Now, stub: asImport{r.orders}, Log: slog.New(slog.DiscardHandler)})
	r.set.Apply([]Spec{{
		Account: importID.Account,
		Import:  entry,
		Edge:    "gw",
		Denies:  func([]byte) bool { return false },
		Confine: func(header []byte) []byte { return header },
	}})
	r.set.Current(importID)
}

// play runs a step. For a check it returns what is the case, in the step's form.
func (r *rig) play(step string) (got string) {
	first, rest, _ := strings.Cut(step, " ")
	switch pause, err := time.ParseDuration(step); {
	case err == nil:
		time.Sleep(pause)
	case step == "order":
		number := r.orders.State().Last + 1
		r.must(r.orders.Append(r.Context(), storage.Message{Subject: "orders.gw.cmd.press.job", Data: fmt.Append(nil, number)}))
	case first == "drop":
		number, _ := strconv.ParseUint(rest, 10, 64)
		r.must(r.orders.Remove([]jetstream.Removal{{Seq: number}}))
		ctx, cancel := context.WithTimeout(r.Context(), time.Second)
		defer cancel()
		r.must(r.set.Settle(ctx, importID))
	case step == "restart":
		r.set.Close()
		r.start()
	case first == "receipts":
		return r.newReceipts()
	case step == "blocked" || step == "well":
		return map[bool]string{true: "blocked", false: "well"}[len(Conditions(r.set.Status())) > 0]
	default:
		return r.playClient(first, rest)
	}
	return ""
}

func (r *rig) playClient(who, what string) (got string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	id := strings.TrimLeft(who, "+-")
	if who[0] == '+' {
		r.clients = append(r.clients, &client{rig: r, id: id, kind: what})
	}
	c := r.clients[slices.IndexFunc(r.clients, func(c *client) bool { return c.id == id })]
	switch {
	case who[0] == '+':
		r.watcher(importID.Account, "press", id)
	case who[0] == '-':
		r.clients = slices.DeleteFunc(r.clients, func(other *client) bool { return other == c })
		for _, o := range c.offers {
			o.End(order.Answer{})
		}
		r.watcher(importID.Account, "press", id)
	case what == "ack" || what == "refuse":
		c.offers[0].End(order.Answer{Given: true, Code: map[string]uint8{"refuse": 128}[what]})
		c.offers = c.offers[1:]
	case what == "room":
		c.kind = ""
		for _, o := range c.offers {
			c.send(o)
		}
	default:
		return id + " has" + c.got
	}
	return ""
}

func (r *rig) newReceipts() string {
	text := "receipts"
	st, err := EnsureReceipts(r.engine, importID.Account, entry)
	r.must(err)
	r.must(st.Scan(r.receipts+1, func(m storage.Message) bool {
		receipt, _, _ := order.ReceiptIn(&m)
		text += fmt.Sprintf(" %d:%s:%s", receipt.Number, receipt.Outcome, receipt.ClientID)
		r.receipts = m.Seq
		return true
	}))
	return text
}

func (r *rig) Receivers(*broker.Account, func(order.Addressee) bool) map[order.Addressee][]order.Receiver {
	r.mu.Lock()
	defer r.mu.Unlock()
	var list []order.Receiver
	for _, c := range r.clients {
		list = append(list, c)
	}
	return map[order.Addressee][]order.Receiver{{User: "press"}: list}
}

func (r *rig) WatchReceivers(fn func(account, user, clientID string)) { r.watcher = fn }

// client is a connection. The rig's lock guards it.
type client struct {
	rig      *rig
	id, kind string
	offers   []*order.Offer
	got      string
}

func (c *client) ClientID() string       { return c.id }
func (c *client) Silence() time.Duration { return 90 * time.Second }

func (c *client) Share(string) string {
	c.rig.mu.Lock()
	defer c.rig.mu.Unlock()
	return map[string]string{"share": "workers"}[c.kind]
}

func (c *client) Post(o *order.Offer) order.Obstacle {
	c.rig.mu.Lock()
	defer c.rig.mu.Unlock()
	if c.kind == "qos0" {
		return order.AtQoS0
	}
	c.offers = append(c.offers, o)
	if c.kind != "full" {
		c.send(o)
	}
	return ""
}

func (c *client) send(o *order.Offer) {
	if o.Take(time.Now()) {
		c.got += " " + string(o.Data)
	}
}
