package imports

import (
	"context"
	"slices"
	"time"

	"petiole/internal/fleet/order"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/command"
	"petiole/internal/nats/access/accounts"
)

// An import of orders is a protected import with five additions. Its grant has the hub's clock. It follows a removal
// at once. And it confirms a batch only after it has asked for the removals, so the hub knows when it has them.
// An edge that offers the orders also waits until the hub has a receipt for each offer of those that it has dropped.
// After a rollback of the stream it gets only removals, until an operator accepts that.

// Dispatchers offer the orders of imports. They learn from the feeds whether those orders are current.
type Dispatchers interface {
	// Granted notes that the hub has opened a feed, or has described it again.
	Granted(accounts.StreamID, OrdersGrant)
	// Current notes that an import has the same orders as the hub.
	Current(accounts.StreamID)
	// Ended notes that a feed has ended.
	Ended(accounts.StreamID)
	// Age returns for how long each offer has had its receipt.
	Age(accounts.StreamID) time.Duration
	// Settle waits until the offers so far have their receipts.
	Settle(context.Context, accounts.StreamID) error
}

// OrdersGrant is what the hub says when it opens the feed of an import of orders.
type OrdersGrant struct {
	HubTime   time.Time
	Delay     time.Duration // HubTime may be this old
	Held      bool          // the import gets no changes, because the hub was restored
	Collected bool          // another computer has replaced this one
}

// dispatches reports whether the edge itself offers the orders of the feed's import.
func (f *edgeFeed) dispatches() bool { return f.orders.To != "" }

// noteOrders tells the import's dispatcher what a grant says.
func (f *edgeFeed) noteOrders(g *grant) {
	if !f.dispatches() {
		return
	}
	c := OrdersGrant{Held: g.Verdict == verdictHold, Collected: g.Collected}
	if g.Now != 0 {
		c.HubTime, c.Delay = time.Unix(0, g.Now), f.roundTrip
	}
	f.edge.o.Dispatchers.Granted(f.streamID(), c)
}

// askForOrders adds to a request what an import of orders needs.
func (f *edgeFeed) askForOrders(w *want, im plan.Import) {
	f.orders, w.Orders = im.Orders, im.HasOrders()
	if f.dispatches() {
		w.Vouches = max(f.edge.o.Dispatchers.Age(f.streamID()), 1)
	}
}

// confirmOrders confirms a batch once the hub has the receipts. If those are stuck, it confirms when no cancellation
// can be waiting for that any more, so that further orders still come.
func (f *edgeFeed) confirmOrders(have func([]byte) []byte) {
	if !f.dispatches() {
		f.link.s.Send(have)
		return
	}
	go func() {
		ctx, cancel := context.WithTimeout(f.ctx, 2*order.ConfirmWithin)
		defer cancel()
		id := f.streamID()
		receipts := accounts.StreamID{Account: id.Account, Name: plan.ReceiptsStream(id.Name)}
		if f.edge.o.Dispatchers.Settle(ctx, id) != nil || !f.edge.o.AwaitExported(ctx, receipts) {
			<-ctx.Done()
		}
		if f.ctx.Err() == nil {
			f.link.s.Send(have)
		}
	}()
}

// ordersWithin returns [api.Import.OrdersWithin] for the feed's import.
func (f *edgeFeed) ordersWithin(g *grant) time.Duration {
	if f.dispatches() {
		return g.OrdersWithin
	}
	return f.orders.Within.Value()
}

// describeOrders adds to a grant what an import of orders needs.
func (s *sender) describeOrders(g *grant) {
	if !s.req.Orders {
		return
	}
	now := s.stream.Now()
	s.toldClock, s.toldAt = now.Round(0), time.Now()
	g.Now, g.Collected = now.UnixNano(), s.req.Collected
	if im := s.granted.Import; im != nil {
		g.OrdersWithin = im.OrdersWithin
	}
}

// superseded reports whether p is a position in a stream of orders that this site has replaced by head office's. That
// was no restore of the site, and head office has held the site until its own was accepted.
func (s *sender) superseded(p *position) bool {
	im := s.stream.SharedConfig().Import
	return s.req.Orders && im != nil && slices.Contains(im.Local.Superseded, p.Epoch)
}

// awaitsAcceptance reports whether the feed must bring no further orders. The stream may have forgotten their
// cancellations, and an edge that was off cannot know that.
func (s *sender) awaitsAcceptance() bool {
	return s.req.Orders && Unaccepted(s.stream.LatestRollback(), s.hub.acceptances(s.req))
}

// watchAcceptance returns errAccepted if the feed withholds orders, and need not any more. Otherwise it returns a
// channel that is closed when that may have changed, or nil.
func (s *sender) watchAcceptance() (<-chan struct{}, error) {
	if !s.withholds {
		return nil, nil
	}
	changed := s.hub.o.Accepted.Changed()
	if !s.awaitsAcceptance() {
		return nil, errAccepted
	}
	return changed, nil
}

// clockWasSet reports whether an import of orders goes by a time that the hub's clock no longer has.
func (s *sender) clockWasSet() bool {
	if !s.req.Orders {
		return false
	}
	advanced := s.stream.Now().Round(0).Sub(s.toldClock)
	elapsed := time.Since(s.toldAt)
	return (advanced - elapsed).Abs() > time.Second
}

// noteSynced records the stream's version if the edge has all changes up to that.
func (s *sender) noteSynced() {
	if !s.req.Orders || s.req.Collected {
		return
	}
	synced := s.confirmed.current && len(s.unconfirmed.batches) == 0 && !s.owed
	s.sharedStream.mu.Lock()
	defer s.sharedStream.mu.Unlock()
	state := s.sharedStream.synced[s]
	if synced {
		state.version, state.known = s.version, true
	}
	if state.vouchesFrom.IsZero() && s.req.Vouches > 0 {
		state.vouchesFrom = s.stream.Now().Add(-s.req.Vouches)
	}
	s.sharedStream.synced[s] = state
}

// forgetSynced undoes noteSynced, when the feed ends.
func (s *sender) forgetSynced() {
	s.sharedStream.mu.Lock()
	defer s.sharedStream.mu.Unlock()
	delete(s.sharedStream.synced, s)
}

// syncedVersion is the latest version of a stream of which an import is known to be an exact copy.
type syncedVersion struct {
	version     uint64
	known       bool
	vouchesFrom time.Time // see [Synced]
}

// Synced is what an edge has confirmed about a stream of orders.
type Synced struct {
	Confirmed bool // it has all changes up to the version in question, removals included
	// VouchesFrom is a time of the hub. If the edge has dropped an order that was sent after it, the hub has a receipt
	// for each offer. It is zero for a site.
	VouchesFrom time.Time
}

// Synced returns an entry for each edge that reads the orders of st now. Only the stream's leader knows them.
// It makes the feeds read that are behind the version, because the changes of other edges' orders do not wake them.
func (h *Hub) Synced(st *jetstream.Stream, version uint64) map[string]Synced {
	h.mu.Lock()
	src := h.sources[st]
	h.mu.Unlock()
	if src == nil {
		return nil
	}
	src.mu.Lock()
	defer src.mu.Unlock()
	edges := map[string]Synced{}
	for s, state := range src.synced {
		confirmed := state.known && !command.Newer(version, state.version)
		if !confirmed {
			src.dropBatches()
			s.changed.Wake()
		}
		if !edges[s.req.Edge].Confirmed {
			edges[s.req.Edge] = Synced{confirmed, state.vouchesFrom}
		}
	}
	return edges
}
