// Package writes takes the writes of an edge's clients to its imports, and stores them at the hub.
//
// A client's write to an import goes to the hub, even if the setting hub_api is off. The hub checks
// the edge's rights. The edge checks them first, because the hub cannot refuse a message that has
// no reply subject.
//
// Clients see an imported bucket as a mirror, so they send its writes to the hub's JetStream API.
// [Edge.writeBucket] takes those. Other writes come to [Edge.Write].
package writes

import (
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/nats/broker"
	"petiole/sync/live/domain"
	"petiole/sync/live/lanes"
	"petiole/sync/live/traffic"
	"petiole/sync/session"
	"petiole/sync/transport"
)

// Link is what a [Conn] needs of its link.
type Link interface {
	// Leaf returns nil until the link is open.
	Leaf() *broker.Leaf
	// Away reports whether the hub takes no messages now.
	Away() bool
	// Why returns why a message on subj would not be sent to the hub, or "".
	Why(subj string) string
	// RefusesWrite returns why the hub's rights, the budget or `link { deny }` stop a write to subj, or "".
	RefusesWrite(subj []byte) string
	// Backlog returns nil if the bulk lane is short, and otherwise a channel that is closed when it is.
	Backlog() <-chan struct{}
	// Enqueue queues a message. It returns why it has dropped the message instead, or "".
	Enqueue(m *broker.LeafMsg, r traffic.Route) (dropped string)
	// Successor returns the connection that has the queued messages after a planned change. That is this one
	// while they wait, and if there was no such change.
	Successor() (next *Conn, holding bool)
}

// checkEvery is how often a waiting write checks whether the hub still answers.
const checkEvery = 250 * time.Millisecond

// Conn sends an edge's writes on one connection.
type Conn struct {
	s    *session.Session
	link Link
	edge *Edge
}

// NewConn returns the Conn for a new connection.
func (e *Edge) NewConn(s *session.Session, l Link) *Conn { return &Conn{s: s, link: l, edge: e} }

// sendWrite queues a write in the bulk lane, whose messages never expire. It returns why it could
// not, or "".
func (c *Conn) sendWrite(m *broker.LeafMsg, channel uint64) (refused string) {
	r, subj := traffic.Route{Channel: channel, Urgency: transport.UrgencyBulk, Tally: c.edge.o.Tally, Write: true}, m.Subject
	if traffic.HasPrefix(subj, domain.APIPrefix) {
		r.Channel, r.Strip = traffic.ChannelAPI, len(domain.APIPrefix)
	} else if traffic.HasPrefix(subj, api.HubAPIPrefix+".") {
		r.Channel, r.Strip = traffic.ChannelAPI, len(api.HubAPIPrefix+".")
		subj = subj[r.Strip:]
	}
	for {
		refused = c.link.RefusesWrite(subj)
		if refused != "" {
			return refused
		}
		short := c.link.Backlog()
		if short == nil {
			break
		}
		select {
		case <-short:
		case <-time.After(checkEvery): // the hub may have stopped answering
		}
	}
	if len(m.Reply) > 0 && !traffic.Answerable(c.link.Leaf(), m.Reply) {
		return traffic.RefusedReply
	}
	return c.link.Enqueue(m, r)
}

// Fail tells the client of a queued write that the link has dropped it.
func (c *Conn) Fail(m *lanes.Item, reason string) {
	if m.Route.Channel == traffic.ChannelConfirmed {
		c.edge.confirmed.take(writeNumber(m.Msg)).Fail(broker.Unavailable, reason)
	} else if len(m.Msg.Reply) > 0 {
		c.link.Leaf().Account().PublishBytes(m.Msg.Reply, nil, nil, domain.RefusedWrite(reason))
	}
}
