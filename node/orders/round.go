package orders

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/fleet/order"
	"petiole/storage"
)

const (
	// patience is how long an offer may lack its answer before a receipt says so.
	patience = 10 * time.Second
	// maxOffers limits the offers of one order that end without an answer. The order may be what restarts the machine.
	maxOffers = 3
)

// round has the offers of one order, for as long as one of them is open. No edge can tell a controller from a laptop
// with its login, or a dead connection from a slow one. So each connection gets the order.
type round struct {
	order    order.Order
	to       order.Addressee
	message  storage.Message
	attempts []*attempt // the open ones; only the dispatcher's goroutine uses the list

	acknowledged atomic.Bool
	decided      atomic.Bool  // a connection has answered, or the edge has given up
	missed       atomic.Int32 // the order's offers that have ended without an answer, also in earlier rounds

	hurried <-chan struct{} // is closed by hurry
	// hurry withdraws no offer, but ends the patience with those that were sent.
	hurry context.CancelFunc
}

func newRound(o order.Order, to order.Addressee, m storage.Message, missed int32) *round {
	ctx, hurry := context.WithCancel(context.Background())
	r := &round{order: o, to: to, message: m, hurried: ctx.Done(), hurry: hurry}
	r.missed.Store(missed)
	return r
}

// serves reports whether a connection has an open offer, or another member of its shared subscription has.
func (r *round) serves(receiver order.Receiver, share string) bool {
	return slices.ContainsFunc(r.attempts, func(a *attempt) bool {
		return a.receiver == receiver || share != "" && a.share == share
	})
}

// withdraw ends the offers that were not sent.
func (r *round) withdraw() {
	for _, a := range r.attempts {
		a.offer.Withdraw()
	}
}

// aliveFrom returns the time from which one of the connections would have ended, if its client had lost its power.
func (r *round) aliveFrom() time.Time {
	proof := func(a *attempt) time.Time { return a.began.Add(a.receiver.Silence()) }
	return proof(slices.MinFunc(r.attempts, func(a, b *attempt) int { return proof(a).Compare(proof(b)) }))
}

// attempt is an offer to one connection, and the writing of its receipts.
type attempt struct {
	*round
	offer    *order.Offer
	receiver order.Receiver
	share    string
	began    time.Time

	noted   chan struct{}         // is closed once the offer has a receipt, or needs none
	failure atomic.Pointer[error] // why a receipt is not stored yet
	closes  bool                  // a durable receipt ends the offers; set before the attempt enters the inbox
}

// await runs an attempt to its end.
func (d *dispatcher) await(ctx context.Context, a *attempt) {
	defer d.wake.Wake()
	defer d.inbox.finish(a)
	noted := sync.OnceFunc(func() { close(a.noted) })
	noteSilence := sync.OnceFunc(func() {
		if a.acknowledged.Load() || d.record(ctx, a, order.Receipt{Outcome: order.OutcomeUnanswered}) {
			noted()
		}
	})
	answer := a.answer(ctx, noteSilence)
	switch {
	case answer.Given:
		a.closes = d.record(ctx, a, a.decide(answer))
	case answer.Sent:
		noteSilence()
		if a.missed.Add(1) >= maxOffers && a.decided.CompareAndSwap(false, true) {
			why := fmt.Sprintf("%s has left %d offers unanswered at %s", a.to, maxOffers, d.spec.Load().Edge)
			a.closes = d.record(ctx, a, order.Receipt{Outcome: order.OutcomeRefused, Why: why})
		}
	}
	if ctx.Err() == nil {
		noted()
	}
}

// answer waits for the end of the offer. Meanwhile it calls silent whenever the client has had time to answer.
func (a *attempt) answer(ctx context.Context, silent func()) order.Answer {
	impatient := time.NewTicker(patience)
	defer impatient.Stop()
	for hurried := a.hurried; ; {
		select {
		case answer := <-a.offer.Answer():
			return answer
		case <-ctx.Done():
			return order.Answer{}
		case <-hurried:
			hurried = nil
		case <-impatient.C:
		}
		if a.offer.InFlight() {
			silent()
		}
	}
}

// decide takes in an answer that was given, and returns what its receipt says.
func (r *round) decide(answer order.Answer) order.Receipt {
	r.decided.Store(true)
	if answer.Outcome() == order.OutcomeRefused {
		return order.Receipt{Outcome: order.OutcomeRefused, Code: answer.Code}
	}
	r.acknowledged.Store(true)
	return order.Receipt{Outcome: order.OutcomeReceived}
}

// record stores a receipt with the outcome and the reason of what. It tries until that is durable, or ctx ends.
func (d *dispatcher) record(ctx context.Context, a *attempt, what order.Receipt) (durable bool) {
	now, _ := d.gate.now()
	r := order.NewReceipt(&a.message, what.Outcome, now)
	r.Code, r.Why = what.Code, what.Why
	r.Addressee, r.ClientID, r.Edge = a.to.String(), a.receiver.ClientID(), d.spec.Load().Edge
	receipt := r.Message(a.message.Subject)
	for {
		err := d.store(ctx, receipt)
		if err == nil {
			break
		}
		a.failure.Store(&err)
		if !retry.Sleep(ctx, time.Second) {
			d.o.Log.Error("an order's receipt is not stored, so the order may run again", "stream", d.id.Name, "order", r.Number, "err", err)
			return false
		}
	}
	a.failure.Store(nil)
	d.o.Engine.BrokerAccount(d.id.Account).Publish(receipt.Subject, "", nil, receipt.Data) // for screens
	return true
}
