package service

import (
	"context"
	"sync/atomic"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/nats/broker"
)

// Gate lets streams stop taking publishes, without failing one that is on its way. The zero value is open.
type Gate struct {
	closed atomic.Bool
	inside atomic.Int32 // publishers that have entered, and may not have proposed yet
}

// withdrawWait limits how long Withdraw waits for publishers that a slow log or checkpoint blocks.
const withdrawWait = time.Second

// pass calls h, and reports true, unless the gate is closed.
func (g *Gate) pass(h broker.Handler, m *broker.Msg) bool {
	g.inside.Add(1)
	defer g.inside.Add(-1)
	if g.closed.Load() {
		return false
	}
	h(m)
	return true
}

// Close waits until the publishers that have entered have left, or ctx ends. It reports whether they have.
func (g *Gate) Close(ctx context.Context) bool {
	g.closed.Store(true)
	for g.inside.Load() > 0 {
		if !retry.Sleep(ctx, time.Millisecond) {
			return false
		}
	}
	return true
}

// Offer handles a message on one of the stream's subjects. It reports false after Withdraw.
func (in *Intake) Offer(m *broker.Msg) bool { return in.gate.pass(in.onPublish, m) }

// gated puts a handler behind the gate. The broker gives a declined message to the stream's next subscription.
func (in *Intake) gated(h broker.Handler) broker.Handler {
	mayWithdraw := in.acc.Clustered() || in.r.Machine.Config().IsOrders() // a site's import may take orders over
	if !mayWithdraw {
		return h
	}
	return func(m *broker.Msg) {
		if !in.gate.pass(h, m) {
			m.Decline()
		}
	}
}

// Withdraw gives up the stream's subjects. It returns when the messages that it has taken are proposed.
func (in *Intake) Withdraw() {
	in.r.Lock()
	in.unsubscribe()
	in.gate.closed.Store(true)
	in.r.Unlock()
	ctx, cancel := context.WithTimeout(in.env.Life.Context(), withdrawWait)
	defer cancel()
	if in.gate.Close(ctx) {
		_ = in.env.Async.Drain(ctx) // what is left fails as in a change of leaders
	}
}

// Resubscribe undoes Withdraw, unless the service has ended.
func (in *Intake) Resubscribe() error {
	in.r.Lock()
	defer in.r.Unlock()
	if in.closed {
		return nil
	}
	in.gate.closed.Store(false)
	return in.subscribe()
}

// StandbyRank returns the priority of a subscription that gets a stream's messages only while no leader subscribes.
func StandbyRank(created time.Time) uint64 { return rank(created, 0) - 1 }
