package mqtt

import (
	"context"
	"maps"
	"slices"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/base/subject"
	"petiole/internal/jetstream/lifecycle"
)

// Both ends show the state of a link as mosquitto shows that of a bridge. Unlike the rest of $SYS/broker/, a change
// is sent at once.

// Links knows which edges are linked to a hub. At an edge it knows only that one.
type Links interface {
	// Links returns the states of an account's edges by name, and a channel that is closed when they may
	// have changed. Each name is a subject token. The map never changes.
	Links(account string) (map[string]bool, <-chan struct{})
}

// linksPace spaces out the updates for a subscriber, so that a wave of edges takes few.
var linksPace = retry.Pace{Least: 20 * time.Millisecond, PerItem: 200 * time.Microsecond, Most: time.Second}

// linkWatch sends one subscription the states of the links. One goroutine sends all, which keeps their order.
type linkWatch struct {
	retained lifecycle.Signal // asks for all states, as retained messages
	stop     context.CancelFunc
}

// watchLinks returns nil if the subscription gets no states.
func (c *conn) watchLinks(sub *subscription) *linkWatch {
	coversStates := func(s string) bool { return subject.Overlaps(s, bridgeStates) }
	if c.opts.Links == nil || !slices.ContainsFunc(sub.filter.Subjects(), coversStates) {
		return nil
	}
	ctx, stop := context.WithCancel(c.client.Context())
	w := &linkWatch{lifecycle.NewSignal(), stop}
	states, changed := c.opts.Links.Links(c.acc.Name())
	if !c.accepted { // a resumed session asks for all states after its CONNACK
		changed = nil
	}
	go func() {
		for {
			sent, retained := states, false
			select {
			case <-ctx.Done():
				return
			case <-changed:
			case <-w.retained:
				sent, retained = nil, true
			}
			states, changed = c.opts.Links.Links(c.acc.Name())
			c.sendLinks(sub, changedLinks(sent, states), retained)
			for retry.Sleep(ctx, linksPace.Pause(len(states))) && c.client.Congested() {
			}
		}
	}()
	return w
}

// changedLinks returns the states of now that are news after sent. A revoked edge has no state, but ends with 0.
func changedLinks(sent, now map[string]bool) map[string]bool {
	news := map[string]bool{}
	for name, linked := range sent {
		if linked && !now[name] {
			news[name] = false
		}
	}
	for name, linked := range now {
		if was, known := sent[name]; !known || was != linked {
			news[name] = linked
		}
	}
	return news
}

func (c *conn) sendLinks(sub *subscription, states map[string]bool, retained bool) {
	options, _ := sub.terms()
	for _, name := range slices.Sorted(maps.Keys(states)) {
		v := statusValue{"$SYS.broker.connection." + name + ".state", "0"}
		if states[name] {
			v.text = "1"
		}
		if d := c.statusDelivery(sub, v); d != nil && !sub.ended.Load() {
			d.retain = retained || options.RetainAsPublished()
			c.send(d)
		}
	}
}

// isEdgeState reports whether the subject of a bridge's state names an edge. No client can set that state.
func (c *conn) isEdgeState(subj string) (is bool) {
	if c.opts.Links != nil {
		states, _ := c.opts.Links.Links(c.acc.Name())
		_, is = states[subject.Token(subj, 3)]
	}
	return is
}
