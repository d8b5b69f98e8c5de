package dispatcher

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/fleet/order"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/retry"
	"petiole/storage"
)

// attempt is an offer, and then the writing of its receipt.
type attempt struct {
	order    order.Order
	to       order.Addressee
	offer    *order.Offer
	receiver order.Receiver
	began    time.Time

	failure  atomic.Pointer[error] // why the receipt is not stored yet
	answered bool                  // the receipt is durable; set before the attempt enters the inbox
}

// await runs an attempt to its end. m is the order's message.
func (d *dispatcher) await(ctx context.Context, a *attempt, m *storage.Message) {
	defer d.wake.Wake()
	defer d.inbox.finish(a)
	var answer order.Answer
	select {
	case answer = <-a.offer.Answer():
	case <-ctx.Done():
	}
	if !answer.Given {
		return
	}
	now, _ := d.gate.now()
	r := order.NewReceipt(m, answer.Outcome(), now)
	r.Addressee, r.ClientID, r.Edge = a.to.String(), a.receiver.ClientID(), d.spec.Load().Edge
	if r.Outcome == order.Refused {
		r.Code = answer.Code
	}
	receipt := r.Message(m.Subject)
	for {
		err := d.store(ctx, receipt)
		if err == nil {
			break
		}
		a.failure.Store(&err)
		if !retry.Sleep(ctx, time.Second) {
			d.o.Log.Error("an order's receipt is not stored, so the order may run again", "stream", d.id.Name, "order", r.Number, "err", err)
			return
		}
	}
	a.answered = true
	d.o.Engine.BrokerAccount(d.id.Account).Publish(receipt.Subject, "", nil, receipt.Data) // for screens
}

func (d *dispatcher) store(ctx context.Context, receipt storage.Message) error {
	receipts, err := EnsureReceipts(d.o.Engine, d.id.Account, d.spec.Load().Import)
	if err != nil {
		return err
	}
	return receipts.Append(ctx, receipt)
}

// How long the streams of receipts keep them at least. The export's `keep` holds them beyond that at an edge.
const (
	edgeRetention = 7 * 24 * time.Hour
	hubRetention  = 30 * 24 * time.Hour // after the order's time
)

// ReceiptsConfig returns the configuration of a hub's stream for the receipts of an import.
func ReceiptsConfig(im plan.Import) api.StreamConfig {
	return api.ReceiptsConfig(plan.ReceiptsStream(im.Stream), im.Orders.Within.Value()+hubRetention, true)
}

// EnsureReceipts returns the stream in which an edge or a site has the receipts for an import, and creates it if
// necessary.
func EnsureReceipts(e *jetstream.Engine, account string, im plan.Import) (*jetstream.Stream, error) {
	cfg := api.ReceiptsConfig(plan.ReceiptsStream(im.Stream), edgeRetention, false)
	if im.PassesOrders() {
		cfg = ReceiptsConfig(im)
	}
	st, err := e.EnsureStreamOf(account, cfg)
	if err != nil {
		return nil, fmt.Errorf("cannot create the stream %s: %w", cfg.Name, err)
	}
	if !st.SharedConfig().IsReceipts() {
		return nil, fmt.Errorf("the stream %s is in use for something else: delete it, or begin `from` with another word", cfg.Name)
	}
	return st, nil
}

// inbox has what other goroutines tell a dispatcher.
type inbox struct {
	mu       sync.Mutex
	changed  map[order.Addressee]bool
	finished []*attempt
}

// review asks the dispatcher to look at the addressees again.
func (in *inbox) review(addressees ...order.Addressee) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.changed == nil {
		in.changed = map[order.Addressee]bool{}
	}
	for _, to := range addressees {
		in.changed[to] = true
	}
}

func (in *inbox) finish(a *attempt) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.finished = append(in.finished, a)
}

// take empties the inbox. The caller owns the map.
func (in *inbox) take() (changed map[order.Addressee]bool, finished []*attempt) {
	in.mu.Lock()
	defer in.mu.Unlock()
	changed, finished = in.changed, in.finished
	in.changed, in.finished = nil, nil
	if changed == nil {
		changed = map[order.Addressee]bool{}
	}
	return changed, finished
}
