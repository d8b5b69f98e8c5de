package upgrade

import (
	"context"
	"encoding/json"
	"sync"
	"sync/atomic"

	"petiole/internal/fleet"
	"petiole/sync/frame"
	"petiole/sync/session"
)

// Edge is the edge's end. It outlives connections, and is safe for concurrent use. The zero value is
// ready for use.
type Edge struct {
	requests atomic.Uint64 // for programs

	mu       sync.Mutex
	status   fleet.Upgrade
	order    Order
	link     *edgeLink     // nil unless the edge is connected to a hub that has upgrades
	linked   chan struct{} // closed when link is set; nil if no caller waits
	granted  chan struct{} // closed at the hub's "go"; nil unless AwaitGo waits
	download *download     // nil unless Fetch waits for a lane
}

// edgeLink is one connection to the hub.
type edgeLink struct {
	*session.Session
	budget func() *fleet.Budget
	halted atomic.Bool // the rollout is paused or has stopped
}

// Attach registers the service with a session. budget returns the link's budget, or nil. ordered gets
// each new order, and the current one again on each connection and with each new stamp. It must not block.
func (e *Edge) Attach(s *session.Session, budget func() *fleet.Budget, ordered func(Order)) {
	l := &edgeLink{Session: s, budget: budget}
	s.Register(session.Service{
		Feature: frame.FeatureUpgrade,
		Prompt:  topics,
		Notices: map[string]func([]byte){topic: func(data []byte) {
			var o Order
			if json.Unmarshal(data, &o) != nil || len(o.ID) > maxWord {
				return // it may come from a later version of the hub
			}
			e.mu.Lock()
			e.order = o
			e.mu.Unlock()
			ordered(o)
		}, stampTopic: func(data []byte) {
			var stamp int64
			if json.Unmarshal(data, &stamp) == nil {
				ordered(e.restamp(stamp))
			}
		}, haltTopic: func(data []byte) {
			l.halted.Store(string(data) == "true")
		}},
		Requests: map[string]session.Responder{
			probeTopic: func(context.Context, string, []byte) ([]byte, error) { return nil, nil },
			goTopic:    e.onGo,
		},
		Lanes: map[frame.Type]session.LaneHandler{frame.TypeProgram: e.onLane},
		Welcomed: func() {
			if !s.Has(frame.FeatureUpgrade) {
				return
			}
			current := e.connect(l)
			if current.ID != "" {
				ordered(current)
			}
		},
		Closed: func() {
			e.mu.Lock()
			defer e.mu.Unlock()
			if e.link == l {
				e.link = nil
			}
		},
	})
}

// restamp changes the stamp of the current order, and returns that order.
func (e *Edge) restamp(stamp int64) Order {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.order.Stamp = stamp
	return e.order
}

// connect begins to use a connection, and returns the current order.
func (e *Edge) connect(l *edgeLink) Order {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.link = l
	e.send()
	if e.linked != nil {
		close(e.linked)
		e.linked = nil
	}
	return e.order
}

// awaitLink returns the connection, once there is one.
func (e *Edge) awaitLink(ctx context.Context) (*edgeLink, error) {
	for ctx.Err() == nil {
		e.mu.Lock()
		if e.linked == nil {
			e.linked = make(chan struct{})
		}
		l, linked := e.link, e.linked
		e.mu.Unlock()
		if l != nil && l.Context().Err() == nil {
			return l, nil
		}
		select {
		case <-linked:
		case <-ctx.Done():
		}
	}
	return nil, ctx.Err()
}

// Status returns the latest status. It adds why a download or a turn cannot come, which the hub knows itself.
func (e *Edge) Status() fleet.Upgrade {
	e.mu.Lock()
	st, l := e.status, e.link
	e.mu.Unlock()
	fetching := st.State == fleet.UpgradeFetching
	switch {
	case !fetching && st.State != fleet.UpgradeReady:
	case l == nil:
		st.Reason = "it has no link to the hub"
	case l.halted.Load():
		st.Reason = "the hub has halted the rollout"
	case fetching && l.budget().StopsBulk():
		st.Reason = fleet.Exhausted
	}
	if fetching && st.Reason != "" {
		st.State = fleet.UpgradeWaiting
	}
	return st
}

// SetStatus sets the status. The hub gets it at each change, and on each connection.
func (e *Edge) SetStatus(st fleet.Upgrade) { e.update(func(to *fleet.Upgrade) { *to = st }) }

// setState changes only the state and its reason.
func (e *Edge) setState(state fleet.UpgradeState, reason string) {
	e.update(func(st *fleet.Upgrade) { st.State, st.Reason = state, reason })
}

// update calls change under mu, and sends the status if it has changed.
func (e *Edge) update(change func(*fleet.Upgrade)) {
	e.mu.Lock()
	defer e.mu.Unlock()
	before := e.status
	change(&e.status)
	if e.status != before {
		e.send()
	}
}

// send queues the status for the hub. The caller holds mu.
func (e *Edge) send() {
	if e.link != nil {
		e.link.Notify(topic, encode(report{bounded(e.status), e.order.ID, e.order.Stamp}))
	}
}

// AwaitGo reports that the edge is ready for the order, and waits for its turn. It returns nil when the
// hub has said "go". The state is then [fleet.UpgradeTrying], and any other state ends the turn. If ctx
// ends first, the state is [fleet.UpgradeWaiting].
func (e *Edge) AwaitGo(ctx context.Context, orderID string) (err error) {
	granted := make(chan struct{})
	e.update(func(st *fleet.Upgrade) {
		e.granted = granted
		st.State, st.Order, st.Reason = fleet.UpgradeReady, orderID, ""
	})
	select {
	case <-granted:
	case <-ctx.Done():
	}
	e.update(func(st *fleet.Upgrade) {
		if e.granted != granted {
			return
		}
		e.granted, err = nil, ctx.Err()
		if st.State == fleet.UpgradeReady {
			st.State = fleet.UpgradeWaiting
		}
	})
	return err
}

// onGo ends AwaitGo. The new status reaches the hub before the response.
func (e *Edge) onGo(_ context.Context, _ string, orderID []byte) (_ []byte, err error) {
	e.update(func(st *fleet.Upgrade) {
		if e.granted == nil || st.State != fleet.UpgradeReady || st.Order != string(orderID) {
			err = frame.Errorf(frame.CodeBusy, "the edge is no longer ready")
			return
		}
		close(e.granted)
		e.granted, st.State = nil, fleet.UpgradeTrying
	})
	return nil, err
}
