// Package orders offers an edge's orders to their addressees, and stores the receipts.
//
// Each import of orders has a dispatcher. It offers each addressee one order at a time, the oldest first, on all of
// its connections. The first answer is durable before the next order goes.
// Its only durable state is in the import and in the stream of receipts.
//
//	set.go         starts and stops the dispatchers of a node, and passes on what the link hears
//	gate.go        decides whether the edge knows enough to offer orders, and what time it is
//	dispatcher.go  follows the import, and serves the addressees
//	queues.go      has the orders without a receipt, by addressee
//	round.go       has the offers of one order, awaits their answers, and stores the receipts
//	receipts.go    has the stream of receipts
//	inbox.go       has what other goroutines tell a dispatcher
//	status.go      says why orders wait
package orders

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/fleet/order"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/sync/imports"
)

// Clients are the MQTT connections of a node.
type Clients interface {
	// Receivers returns the connections of the wanted addressees.
	Receivers(acc *broker.Account, wanted func(order.Addressee) bool) map[order.Addressee][]order.Receiver
	// WatchReceivers calls fn whenever a client may have become able or unable to take an order.
	WatchReceivers(fn func(account, user, clientID string))
}

// Options are the parts of a node that its dispatchers use. All are required.
type Options struct {
	Engine  *jetstream.Engine
	Clients func() Clients   // returns nil if MQTT is off
	Now     func() time.Time // the edge's own clock
	Log     *slog.Logger

	stub importReader // tests put it in the place of each import
}

// importOf returns an import, or nil.
func (o *Options) importOf(id accounts.StreamID) importReader {
	if st, ok := o.Engine.StreamOf(id.Account, id.Name); ok && st.SharedConfig().IsImport() {
		return st
	}
	return o.stub
}

// Spec describes one dispatcher. Its functions may run on any goroutine.
type Spec struct {
	Account string
	Import  plan.Import // has `to`
	Edge    string      // this edge's name at its hub
	// Denies reports whether the edge's owner keeps the hub from a subject at the edge.
	Denies func(subj []byte) bool
	// Confine returns the header with a mark if the hub may not use its Response Topic.
	Confine func(header []byte) []byte
}

func (s *Spec) id() accounts.StreamID {
	return accounts.StreamID{Account: s.Account, Name: s.Import.Stream}
}

// Set runs the dispatchers of a node.
type Set struct {
	o      Options
	active atomic.Pointer[[]*dispatcher] // in the order of their specs

	mu     sync.Mutex
	gates  map[accounts.StreamID]*gate // the link may hear of an import before its dispatcher starts
	closed bool
}

// NewSet returns a set without dispatchers.
func NewSet(o Options) *Set { return &Set{o: o, gates: map[accounts.StreamID]*gate{}} }

// Apply makes the dispatchers those of specs. One that ends first stores the receipts of the orders in flight, so Apply
// may wait for a moment. Calls must not overlap.
func (s *Set) Apply(specs []Spec) {
	if s.closed {
		return
	}
	former := s.list()
	var next []*dispatcher
	for _, spec := range specs {
		i := slices.IndexFunc(former, func(d *dispatcher) bool { return d.id == spec.id() })
		if i < 0 {
			next = append(next, s.start(&spec))
			continue
		}
		former[i].spec.Store(&spec)
		former[i].wake.Wake()
		next = append(next, former[i])
	}
	s.active.Store(&next)
	if clients := s.o.Clients(); clients != nil && len(next) > 0 {
		clients.WatchReceivers(s.noteReceiver)
	}
	var ending sync.WaitGroup
	for _, d := range former {
		if !slices.Contains(next, d) {
			d.stop()
			ending.Go(func() { <-d.ended })
		}
	}
	ending.Wait()
}

func (s *Set) start(spec *Spec) *dispatcher {
	ctx, stop := context.WithCancel(context.Background())
	d := newDispatcher(s.o, spec, s.gateOf(spec.id()), stop)
	go d.run(ctx)
	return d
}

// Close ends the dispatchers. It must not overlap with Apply.
func (s *Set) Close() {
	s.Apply(nil)
	s.closed = true
}

func (s *Set) list() []*dispatcher {
	if list := s.active.Load(); list != nil {
		return *list
	}
	return nil
}

// find returns an import's dispatcher, or nil.
func (s *Set) find(id accounts.StreamID) *dispatcher {
	for _, d := range s.list() {
		if d.id == id {
			return d
		}
	}
	return nil
}

func (s *Set) noteReceiver(account, user, clientID string) {
	for _, d := range s.list() {
		if d.id.Account == account {
			d.inbox.review(order.Addressee{User: user}, order.Addressee{ClientID: clientID})
			d.wake.Wake()
		}
	}
}

func (s *Set) gateOf(id accounts.StreamID) *gate {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.gates[id] == nil {
		s.gates[id] = newGate(s.o, id)
	}
	return s.gates[id]
}

// Granted notes that the hub has opened an import's feed, or has described it again.
func (s *Set) Granted(id accounts.StreamID, c imports.OrdersGrant) { s.gateOf(id).granted(c) }

// Current notes that an import has the same orders as the hub.
func (s *Set) Current(id accounts.StreamID) { s.gateOf(id).current() }

// Ended notes that an import's feed has ended.
func (s *Set) Ended(id accounts.StreamID) { s.gateOf(id).ended() }

// Age returns for how long an import's dispatcher has run. An offer from before that time may lack its receipt.
func (s *Set) Age(id accounts.StreamID) time.Duration {
	if d := s.find(id); d != nil {
		return time.Since(d.began)
	}
	return 0
}

// Settle waits until the orders that an import has dropped get no further offer, and each of their offers has a receipt.
func (s *Set) Settle(ctx context.Context, id accounts.StreamID) error {
	d := s.find(id)
	if d == nil {
		return nil
	}
	var open []*attempt
	if err := d.call(ctx, func() { open = d.settle() }); err != nil {
		return err
	}
	for _, a := range open {
		select {
		case <-a.noted:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// Retired notes that the hub has replaced or revoked this computer.
func (s *Set) Retired() {
	for _, d := range s.list() {
		d.gate.retire()
	}
}
