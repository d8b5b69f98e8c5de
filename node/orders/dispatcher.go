package orders

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/fleet/order"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/nats/access/accounts"
	"petiole/node/deliver"
)

const (
	// stopGrace is how long a dispatcher that ends waits for the answers to its offers.
	stopGrace = 2 * time.Second
	// reviewEvery is how often a dispatcher looks at all addressees, for the changes that send no signal.
	reviewEvery = time.Minute
)

// dispatcher serves one import.
type dispatcher struct {
	o     Options
	id    accounts.StreamID
	spec  atomic.Pointer[Spec]
	gate  *gate
	inbox inbox
	wake  lifecycle.Signal
	calls chan func()
	began time.Time
	stop  context.CancelFunc
	ended chan struct{}

	// These fields belong to the goroutine of run.
	queues    *queues
	unwatch   func()
	rounds    map[*round]bool            // all that have an open attempt
	busy      map[order.Addressee]*round // those of them that keep later orders waiting
	obstacles map[order.Addressee]obstacle
	attempts  sync.WaitGroup
	reviewed  time.Time // when all addressees were last served
	failure   error
}

// obstacle says why an addressee does not get one of its orders.
type obstacle struct {
	order.Obstacle
	order order.Order
	since time.Time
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
		calls:     make(chan func()),
		began:     time.Now(),
		stop:      stop,
		ended:     make(chan struct{}),
		queues:    newQueues(nil, spec.Import),
		unwatch:   func() {},
		rounds:    map[*round]bool{},
		busy:      map[order.Addressee]*round{},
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
		case fn := <-d.calls:
			fn()
		}
	}
	d.unwatch()
	for r := range d.rounds {
		r.withdraw()
		defer time.AfterFunc(stopGrace/2, r.hurry).Stop()
	}
	defer time.AfterFunc(stopGrace, abandon).Stop()
	d.attempts.Wait()
}

var errEnded = errors.New("the dispatcher has ended")

// call runs fn on the dispatcher's goroutine, unless that is busy until ctx ends.
func (d *dispatcher) call(ctx context.Context, fn func()) error {
	done := make(chan struct{})
	select {
	case d.calls <- func() { fn(); close(done) }:
		<-done
		return nil
	case <-d.ended:
		return errEnded
	case <-ctx.Done():
		return ctx.Err()
	}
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
		for r := range d.rounds {
			r.withdraw()
		}
		d.reviewed = time.Time{}
		return err
	}
	if time.Since(d.reviewed) >= reviewEvery {
		d.reviewed = time.Now()
		d.queues.sweep()
		for to := range d.queues.byAddressee {
			changed[to] = true
		}
	}
	d.release(changed)
	return d.serveAll(answers, spec, changed)
}

// follow starts again if the import or its entry has changed. A rebuild or a repair replaces the stream.
func (d *dispatcher) follow(spec *Spec) {
	st := d.o.importOf(d.id)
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

// finish takes in the end of an attempt. The order's other offers stay, because a slow client must get it too.
func (d *dispatcher) finish(a *attempt) {
	r := a.round
	r.attempts = slices.DeleteFunc(r.attempts, func(other *attempt) bool { return other == a })
	if a.closes {
		d.queues.noteReceipt(r.to, r.order.ID)
	} else if !r.decided.Load() {
		d.queues.noteMissed(r.order, r.missed.Load())
	}
	if len(r.attempts) == 0 {
		delete(d.rounds, r)
	}
	if d.busy[r.to] == r && (a.closes || len(r.attempts) == 0) {
		delete(d.busy, r.to)
	}
}

// settle ends the offers of the orders that the import has dropped. It returns the attempts whose receipts
// may be missing, which include those that have just had their answers.
func (d *dispatcher) settle() (open []*attempt) {
	for r := range d.rounds {
		if d.queues.has(r.order) {
			continue
		}
		if !r.acknowledged.Load() { // it may be cancelled
			r.withdraw()
		}
		r.hurry()
		for _, a := range r.attempts {
			if a.offer.InFlight() || a.offer.Ended() {
				open = append(open, a)
			}
		}
	}
	return open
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
	for to, r := range d.busy {
		awaitsReceipt := r.decided.Load()
		if !awaitsReceipt && !d.due(r.order, now) {
			r.withdraw()
			delete(d.busy, to)
			changed[to] = true
		}
	}
	for to, o := range d.obstacles {
		if d.due(o.order, now) {
			continue
		}
		changed[to] = true
		if d.busy[to] != nil { // serve finds the next one after that round
			delete(d.obstacles, to)
		}
	}
}

// due reports whether an order is still open, and has time left.
func (d *dispatcher) due(o order.Order, now time.Time) bool {
	return d.queues.has(o) && now.Before(d.deadline(o))
}

// deadline returns the time from which an order must not be offered.
func (d *dispatcher) deadline(o order.Order) time.Time {
	office := d.queues.stream.SharedConfig().Import.OrdersWithin
	return o.Deadline(order.Within(d.queues.entry, office))
}

func (d *dispatcher) serveAll(answers context.Context, spec *Spec, changed map[order.Addressee]bool) error {
	for to := range changed {
		if len(d.queues.byAddressee[to]) == 0 {
			delete(d.obstacles, to)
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
		if r := d.busy[to]; r == nil {
			d.serve(answers, spec, to, receivers[to])
		} else if !r.decided.Load() { // a new connection gets the order too
			d.offer(answers, spec, r, receivers[to])
		}
	}
	return nil
}

// serve offers an addressee the oldest order that it can take, and notes the first that it cannot. receivers are its
// connections.
func (d *dispatcher) serve(answers context.Context, spec *Spec, to order.Addressee, receivers []order.Receiver) {
	since := cmp.Or(d.obstacles[to].since, time.Now())
	delete(d.obstacles, to)
	if len(receivers) == 0 {
		return
	}
	now, _ := d.gate.now()
	barred := map[string]bool{} // the subjects on which the addressee gets nothing
	for _, o := range d.queues.byAddressee[to] {
		if barred[o.Subject] || !now.Before(d.deadline(o)) {
			continue
		}
		m, ok := d.queues.load(o)
		if !ok {
			continue
		}
		why := d.offer(answers, spec, newRound(o, to, m, d.queues.missed[o.ID]), receivers)
		if why == "" {
			return
		}
		if why == closed {
			continue
		}
		barred[o.Subject] = why != order.TooLarge
		if _, noted := d.obstacles[to]; !noted && why != order.Absent {
			d.obstacles[to] = obstacle{why, o, since}
		}
	}
}

// closed is the result of [dispatcher.offer] for an order that has expired, or that the import no longer has.
const closed order.Obstacle = "is closed"

// offer posts the order of a round to each receiver that takes it, and that the round does not serve yet. If the round
// then has no offer, it returns why.
func (d *dispatcher) offer(answers context.Context, spec *Spec, r *round, receivers []order.Receiver) (why order.Obstacle) {
	local := order.Local(spec.Import, r.order.Subject)
	now, byHub := d.gate.now()
	header, expired := deliver.AppendHeader(nil, &r.message, now)
	switch {
	case expired || !d.queues.has(r.order):
		return closed
	case spec.Denies([]byte(local)):
		return denied
	case !byHub && r.order.SentAt().Sub(now) > order.MaxAhead:
		return ahead
	}
	header = spec.Confine(header)
	until := time.Now().Add(d.deadline(r.order).Sub(now))
	for _, receiver := range receivers {
		share := receiver.Share(local)
		if r.serves(receiver, share) {
			continue
		}
		offer := order.NewOffer(local, header, r.message.Data, until)
		if obstacle := receiver.Post(offer); obstacle != "" {
			why = cmp.Or(why, obstacle)
			continue
		}
		a := &attempt{round: r, offer: offer, receiver: receiver, share: share, began: time.Now(), noted: make(chan struct{})}
		r.attempts = append(r.attempts, a)
		d.attempts.Go(func() { d.await(answers, a) })
	}
	if len(r.attempts) == 0 {
		return why
	}
	d.rounds[r], d.busy[r.to] = true, r
	return ""
}

// storeFailure returns why a receipt is not stored, or nil.
func (d *dispatcher) storeFailure() error {
	for _, r := range d.busy {
		for _, a := range r.attempts {
			if err := a.failure.Load(); err != nil {
				return fmt.Errorf("the receipt of order %d is not stored, so %s gets no further order: %w", r.order.Number, r.to, *err)
			}
		}
	}
	return nil
}
