package live

import (
	"context"
	"errors"
	"slices"
	"time"

	"petiole/internal/fleet/plan"
	"petiole/internal/nats/broker"
	"petiole/sync/frame"
	"petiole/sync/live/retained"
	"petiole/sync/live/traffic"
)

// retainedLink implements [retained.Link].
type retainedLink struct{ *Link }

func (l retainedLink) Entries() map[uint64]*traffic.Entry { return l.table().active }

func (l retainedLink) AwaitsEntryUp() bool { return l.table().undecided }

func (l retainedLink) Limits() (frame, peerPayload int) {
	return int(l.sizes.frame.Load()), int(l.sizes.peer.Load())
}

func (l retainedLink) NewDecoder() retained.Decoder {
	c := l.newCodec()
	return func(f *frame.Message, m *broker.LeafMsg) string {
		_, refused := c.decode(f, m)
		return refused
	}
}

func (l retainedLink) Withholds(e *traffic.Entry, topic string) bool {
	c := l.copies()
	return c != nil && c.Published([]byte(topic)) && l.Settings().Limits(e.Live)
}

func (l retainedLink) AnnounceInterest() uint64          { return l.interest.announceAll() }
func (l retainedLink) AwaitInterest(version uint64) bool { return l.await(version) }
func (l retainedLink) AwaitQueued() bool                 { return l.lanes.AwaitQueued() }

func (l retainedLink) AwaitCrossed(ctx context.Context, e *traffic.Entry, n uint64) bool {
	return l.until(ctx, func() bool { return e.Crossed.Load() >= n })
}

// SettleRetained records which retained values the hub has. Call it before a backup: after a restore, the others
// pass for new ones, and replace what the hub has got since.
func (e *Edge) SettleRetained(ctx context.Context) error {
	var away error
	if l := e.Link(); l != nil && l.mqtt.retained != nil && !l.Away() {
		l.mqtt.retained.VerifyNow()
		l.mqtt.retained.Flush(ctx)
	} else if e.sendsRetained() {
		away = errors.New("the link is down")
	}
	return errors.Join(away, e.retained.Save())
}

// VerifyRetained offers the values that have crossed live. Call it before a stop: the next start would take them
// for new ones, and undo what the hub has changed since.
func (e *Edge) VerifyRetained(ctx context.Context) {
	if l := e.Link(); l != nil && l.mqtt.retained != nil && !l.Away() && l.mqtt.retained.VerifyNow() {
		l.mqtt.retained.Flush(ctx)
	}
}

// HeldRetained returns the subjects whose retained values the edge keeps, although its restored hub has others.
func (e *Edge) HeldRetained() []string {
	if l := e.Link(); l != nil {
		return l.mqtt.retained.Held()
	}
	return nil
}

// sendsRetained reports whether an entry takes retained messages to the hub.
func (e *Edge) sendsRetained() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.o.Retained != nil && e.settings != nil && slices.ContainsFunc(e.settings.Live, func(l plan.Live) bool { return l.IsUp() && !l.NoRetain })
}

// rescanRetained makes the links ask for new digests, because a route that is down hides retained
// messages from their watches.
func (h *Hub) rescanRetained() {
	if h.o.Retained == nil {
		return
	}
	time.AfterFunc(retained.RescanAfter, func() {
		for _, l := range h.all() {
			l.mqtt.retained.Rescan()
		}
	})
}

// shareRenewals tells the other nodes of the values that an edge has renewed. No message has gone there, because
// their subscribers must not get one. A node that misses this offers the values at its edges' next digests.
func (h *Hub) shareRenewals(account string, subjects []string) {
	if h.o.Nodes == nil || len(subjects) == 0 {
		return
	}
	for _, node := range h.o.Nodes.PeerNames() {
		go func() { _ = h.share(node, relayRequest{Account: account, Renewed: subjects}) }() // the next renewal makes up for a failure
	}
}
