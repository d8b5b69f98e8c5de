package dispatcher

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/broker"
	"petiole/internal/fleet/order"
	"petiole/internal/jetstream/deliverer"
	"petiole/internal/jetstream/lifecycle"
)

const (
	// patience is how long an unanswered offer keeps its order from a later connection of the addressee. The earlier
	// one may be dead.
	patience = 10 * time.Second
	// stopGrace is how long a dispatcher that ends waits for the answers to its offers.
	stopGrace = 2 * time.Second
	// reviewEvery is how often a dispatcher looks at all addressees, for the changes that send no signal.
	reviewEvery = time.Minute
)

// dispatcher serves one import.
type dispatcher struct {
	o     Options
	id    broker.StreamID
	spec  atomic.Pointer[Spec]
	gate  *gate
	inbox inbox
	wake  lifecycle.Signal
	asked chan chan Status
	stop  context.CancelFunc
	ended chan struct{}

	// These fields belong to the goroutine of run.
	queues    *queues
	unwatch   func()
	busy      map[order.Addressee]*attempt // the attempts that keep later orders waiting
	obstacles map[order.Addressee]obstacle
	attempts  sync.WaitGroup
	reviewed  time.Time // when all addressees were last served
	failure   error
}

// obstacle says why an addressee does not get one of its orders.
type obstacle struct {
	order.Obstacle
	subject string // at the edge
}

// Obstacles that are not the addressee's.
const (
	denied order.Obstacle = "is kept from the topic by the edge's `link { deny }`: remove it there, or cancel the order"
	ahead  order.Obstacle = "must wait for the hub, because the edge's clock is over an hour behind the order"
)

var errNoMQTT = errors.New("MQTT is off: add an `mqtt` block to the edge's file, and restart it")

func newDispatcher(o Options, spec *Spec, g *gate, stop context.CancelFunc) *dispatcher {
	d := &dispatcher{
		o:         o,
		id:        spec.id(),
		gate:      g,
		wake:      lifecycle.NewSignal(),
		asked:     make(chan chan Status),
		stop:      stop,
		ended:     make(chan struct{}),
		queues:    newQueues(nil, spec.Import),
		unwatch:   func() {},
		busy:      map[order.Addressee]*attempt{},
		obstacles: map[order.Addressee]obstacle{},
	}
	d.spec.Store(spec)
	return d
}

func (d *dispatcher) run(ctx context.Context) {
	defer close(d.ended)
	defer d.o.Engine.WatchStreams(d.wake.Wake)()
	answers, abandon := context.WithCancel(context.Background())
	defer abandon()
	for ctx.Err() == nil {
		d.failure = d.step(answers)
		select {
		case <-ctx.Done():
		case <-d.wake:
		case <-d.gate.changed:
		case <-d.nextReview():
		case reply := <-d.asked:
			reply <- d.status()
		}
	}
	d.unwatch()
	for _, a := range d.busy {
		a.offer.Withdraw()
	}
	defer time.AfterFunc(stopGrace, abandon).Stop()
	d.attempts.Wait()
}

// nextReview returns a channel that fires when time alone may have changed something.
func (d *dispatcher) nextReview() <-chan time.Time {
	switch {
	case d.failure != nil, len(d.busy) > 0:
		return time.After(time.Second)
	case len(d.queues.byAddressee) == 0:
		return nil
	case d.gate.closed() == awaitsStart:
		return time.After(time.Second)
	}
	return time.After(reviewEvery)
}

// step takes in all changes, and makes the offers that are due.
func (d *dispatcher) step(answers context.Context) error {
	spec := d.spec.Load()
	d.follow(spec)
	changed, finished := d.inbox.take()
	for _, a := range finished {
		d.finish(a)
		changed[a.to] = true
	}
	if err := d.gate.save(); err != nil {
		d.o.Log.Warn("cannot record what the hub has said about orders", "stream", d.id.Name, "err", err)
	}
	err := d.readNew(spec, changed)
	if err != nil || d.gate.closed() != "" {
		for _, a := range d.busy {
			a.offer.Withdraw()
		}
		d.reviewed = time.Time{}
		return err
	}
	if time.Since(d.reviewed) >= reviewEvery {
		d.reviewed = time.Now()
		d.queues.sweep()
		clear(d.obstacles)
		for to := range d.queues.byAddressee {
			changed[to] = true
		}
	}
	d.release(changed)
	return d.serveAll(answers, spec, changed)
}

// follow starts again if the import or its entry has changed. A rebuild or a repair replaces the stream.
func (d *dispatcher) follow(spec *Spec) {
	st, _ := d.o.Engine.StreamOf(d.id.Account, d.id.Name)
	if st != nil && !st.SharedConfig().IsImport() {
		st = nil
	}
	if st == d.queues.stream && spec.Import == d.queues.entry {
		return
	}
	d.unwatch()
	d.unwatch = func() {}
	if st != nil {
		d.unwatch = st.Watch(d.wake.Wake)
	}
	d.queues, d.reviewed = newQueues(st, spec.Import), time.Time{}
}

func (d *dispatcher) finish(a *attempt) {
	if a.answered {
		d.queues.noteReceipt(a.to, a.order.ID)
	}
	if d.busy[a.to] == a {
		delete(d.busy, a.to)
	}
}

// readNew reads the import's new orders, and adds their addressees to changed.
func (d *dispatcher) readNew(spec *Spec, changed map[order.Addressee]bool) error {
	if d.queues.stream == nil {
		return nil
	}
	receipts, err := EnsureReceipts(d.o.Engine, d.id.Account, spec.Import)
	if err != nil {
		return err
	}
	addressees, err := d.queues.readNew(receipts)
	for _, to := range addressees {
		changed[to] = true
	}
	return err
}

// release lets later orders pass an unanswered one that is closed or overdue. Its answer still counts. It adds the
// addressees that need a look to changed.
func (d *dispatcher) release(changed map[order.Addressee]bool) {
	now, _ := d.gate.now()
	for to, a := range d.busy {
		switch {
		case a.offer.Ended(): // its receipt is on the way
		case d.queues.stream == nil || !d.queues.has(a.order) || !now.Before(d.deadline(a.order)):
			a.offer.Withdraw()
			delete(d.busy, to)
			changed[to] = true
		case time.Since(a.began) >= patience:
			changed[to] = true
		}
	}
}

// deadline returns the time from which an order must not be offered.
func (d *dispatcher) deadline(o order.Order) time.Time {
	office := d.queues.stream.SharedConfig().Import.OrdersWithin
	return o.Deadline(order.Within(d.queues.entry, office))
}

func (d *dispatcher) serveAll(answers context.Context, spec *Spec, changed map[order.Addressee]bool) error {
	for to := range changed {
		delete(d.obstacles, to)
		if len(d.queues.byAddressee[to]) == 0 {
			delete(changed, to)
		}
	}
	clients := d.o.Clients()
	if clients == nil && len(d.queues.byAddressee) > 0 {
		d.queues.sweep()
		return errNoMQTT
	}
	if len(changed) == 0 {
		return nil
	}
	acc := d.o.Engine.BrokerAccount(d.id.Account)
	receivers := clients.Receivers(acc, func(to order.Addressee) bool { return changed[to] })
	for to := range changed {
		list := receivers[to]
		slices.SortFunc(list, func(a, b order.Receiver) int { return cmp.Compare(b.Serial(), a.Serial()) })
		if a := d.busy[to]; a != nil {
			d.handOver(answers, spec, a, list)
		} else if len(list) > 0 {
			d.serve(answers, spec, to, list)
		}
	}
	return nil
}

// handOver offers an unanswered order to a later connection. If both acknowledge it, the hub reports the repeat.
func (d *dispatcher) handOver(answers context.Context, spec *Spec, a *attempt, receivers []order.Receiver) {
	later := slices.DeleteFunc(receivers, func(r order.Receiver) bool { return r.Serial() <= a.receiver.Serial() })
	if len(later) == 0 || a.offer.Ended() || time.Since(a.began) < patience {
		return
	}
	if d.offer(answers, spec, a.to, a.order, later) == "" {
		a.offer.Withdraw()
	}
}

// serve offers an addressee the oldest order that it can take. receivers are its connections, the latest first.
func (d *dispatcher) serve(answers context.Context, spec *Spec, to order.Addressee, receivers []order.Receiver) {
	now, _ := d.gate.now()
	barred := map[string]bool{} // the subjects on which the addressee gets nothing
	for _, o := range d.queues.byAddressee[to] {
		if barred[o.Subject] || !now.Before(d.deadline(o)) {
			continue
		}
		why := d.offer(answers, spec, to, o, receivers)
		if why == "" {
			return
		}
		if why == closed {
			continue
		}
		barred[o.Subject] = why != order.TooLarge
		if _, noted := d.obstacles[to]; !noted {
			d.obstacles[to] = obstacle{why, order.Local(spec.Import, o.Subject)}
		}
	}
}

// closed is the result of [dispatcher.offer] for an order that the import no longer has.
const closed order.Obstacle = "is closed"

// offer posts an order to the first of the receivers that takes it, or returns why none does.
func (d *dispatcher) offer(answers context.Context, spec *Spec, to order.Addressee, o order.Order, receivers []order.Receiver) order.Obstacle {
	m, ok := d.queues.load(o)
	local := order.Local(spec.Import, o.Subject)
	now, byHub := d.gate.now()
	header, expired := deliverer.AppendHeader(nil, &m, now)
	switch {
	case !ok || expired:
		return closed
	case spec.Denies([]byte(local)):
		return denied
	case !byHub && o.SentAt().Sub(now) > order.MaxAhead:
		return ahead
	}
	offer := order.NewOffer(local, spec.Confine(header), m.Data, time.Now().Add(d.deadline(o).Sub(now)))
	var first order.Obstacle
	for _, r := range receivers {
		why := r.Post(offer)
		if why == "" {
			a := &attempt{order: o, to: to, offer: offer, receiver: r, began: time.Now()}
			d.busy[to] = a
			d.attempts.Go(func() { d.await(answers, a, &m) })
			return ""
		}
		first = cmp.Or(first, why)
	}
	return first
}

// storeFailure returns why a receipt is not stored, or nil.
func (d *dispatcher) storeFailure() error {
	for _, a := range d.busy {
		if err := a.failure.Load(); err != nil {
			return fmt.Errorf("the receipt of order %d is not stored, so %s gets no further order: %w", a.order.Number, a.to, *err)
		}
	}
	return nil
}
