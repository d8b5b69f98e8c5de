package writes

import (
	"bytes"
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/sync/live/domain"
	"petiole/sync/live/lanes"
	"petiole/sync/live/traffic"
)

// RefusedUnreachable is the reason to refuse a write without a hub.
const RefusedUnreachable = "it is an import, whose writes go to the hub, and the hub cannot be reached; try again later"

// EdgeOptions holds the dependencies of an [Edge].
type EdgeOptions struct {
	Broker   *broker.Server
	Tally    *traffic.CounterTree // counts the writes
	Settings func() *plan.Settings
	// Conn returns the current connection, or nil. It may block while the connection changes.
	Conn func() *Conn
}

// Edge takes the writes of an edge's clients. It outlives connections.
type Edge struct {
	o         EdgeOptions
	guard     atomic.Pointer[Guard]                    // see GuardBuckets
	readOnly  atomic.Pointer[func(subj []byte) string] // see RefuseReadOnly
	confirmed confirmedWrites

	mu       sync.Mutex             // is taken last
	handlers []*broker.Subscription // see HandleBuckets
	lost     lanes.LostObjects      // the objects of which a write has lost a chunk
}

// NewEdge returns an Edge without handlers.
func NewEdge(o EdgeOptions) *Edge { return &Edge{o: o} }

// HandleBuckets replaces the broker handlers that take the writes to imported buckets.
func (e *Edge) HandleBuckets(s *plan.Settings) {
	var subs []*broker.Subscription
	for _, prefix := range domain.BucketWrites(s) {
		account := e.o.Broker.Account().Named(cmp.Or(s.Account, accounts.Global))
		if sub, err := account.Handle(prefix+">", broker.Requests(e.writeBucket)); err == nil { // the subject is valid, because the import's name was validated
			subs = append(subs, sub)
		}
	}
	e.mu.Lock()
	subs, e.handlers = e.handlers, subs
	e.mu.Unlock()
	for _, sub := range subs {
		sub.Close()
	}
}

// Guard returns the header with which a write to a key's subject goes to the hub.
type Guard func(subj, header, data []byte) []byte

// GuardBuckets makes the writes to imported buckets pass through guard.
func (e *Edge) GuardBuckets(guard Guard) { e.guard.Store(&guard) }

// writeBucket passes a write to an imported bucket on to the hub, or refuses it. Like [Edge.Write],
// it blocks while the line is busy.
func (e *Edge) writeBucket(m *broker.Msg) {
	if !m.ClaimForHub() {
		m.Decline()
		return
	}
	if e.refusesKey(m) || e.refusesReadOnly(m) {
		return
	}
	c, reason := e.o.Conn(), RefusedUnreachable
	if c != nil && c.link.Why(string(m.Subject)) == "" {
		header := m.Header
		if guard := e.guard.Load(); guard != nil {
			header = (*guard)(m.Subject[len(api.HubAPIPrefix+"."):], header, m.Data)
		}
		reason = c.sendWrite(&broker.LeafMsg{Subject: m.Subject, Reply: m.Reply, Header: header, Data: m.Data, Request: true}, traffic.ChannelWrite)
	}
	if reason != "" {
		e.refuseWrite(m, reason)
	}
}

// refusesKey refuses a write to a bucket if the client's permissions deny the key's own subject, or that subject
// below the hub's prefix. It reports whether it has.
func (e *Edge) refusesKey(m *broker.Msg) bool {
	other, prefixed := bytes.CutPrefix(m.Subject, []byte(api.HubAPIPrefix+"."))
	if !prefixed && !traffic.HasPrefix(m.Subject, "$KV.") {
		return false
	}
	if !prefixed {
		other = append([]byte(api.HubAPIPrefix+"."), m.Subject...)
	}
	denied := m.SenderDenied(other)
	if denied {
		e.refuseWrite(m, "the permissions of this user deny the key's subject")
	}
	return denied
}

// RefuseReadOnly sets the function that says why the import with a subject takes no writes, or returns "".
func (e *Edge) RefuseReadOnly(why func(subj []byte) string) { e.readOnly.Store(&why) }

// refusesReadOnly refuses a write to a renamed import, or one that would cross two links, and reports whether it has.
// The site enforces the latter. Its edge checks too, because it would otherwise advise a right that does not help.
func (e *Edge) refusesReadOnly(m *broker.Msg) bool {
	var reason string
	if m.FromEdge() {
		reason = plan.RelayedWrite
	} else if why := e.readOnly.Load(); why != nil {
		reason = (*why)(m.Subject)
	}
	if reason == "" {
		return false
	}
	if !m.HasConfirmation() {
		e.refuseWrite(m, reason)
	} else if part, store := m.Join(broker.HubStream); store {
		part.Fail(broker.Forbidden, reason)
	}
	return true
}

// refuseWrite tells the client that its write has not gone to the hub. A client that wants no reply
// cannot be told why, so the edge's status shows the reason.
func (e *Edge) refuseWrite(m *broker.Msg, reason string) {
	if len(m.Reply) > 0 {
		m.Respond(nil, domain.RefusedWrite(reason))
		return
	}
	e.o.Tally.Drop("a write was refused: "+reason, time.Now())
	m.Deny()
}

// Write passes a client's publish to an import's subject on to the hub, or a request that removes
// messages from an import. It answers the client with an error if it cannot. It reports false if it
// leaves m alone, because m came from the hub or belongs to a live entry with a prefix.
//
// Write blocks while the line is busy. Dropping a message instead would leave a hole in an object.
func (e *Edge) Write(m *broker.Msg) bool {
	if GoesUpWithPrefix(e.o.Settings(), m.Subject) || !m.ClaimForHub() {
		return false
	}
	if e.refusesKey(m) || e.refusesReadOnly(m) {
		return true
	}
	c := e.o.Conn()
	if m.HasConfirmation() {
		writeConfirmed(c, m)
		return true
	}
	e.mu.Lock()
	lost := e.lost.Has(m.Subject, m.Data)
	e.mu.Unlock()
	reason := RefusedUnreachable
	switch {
	case c == nil:
	case lost:
		reason = cmp.Or(c.link.RefusesWrite(m.Subject), "an earlier chunk of the object was refused; put the object again")
	default:
		reason = c.sendWrite(newWrite(m), traffic.ChannelWrite)
	}
	if reason != "" {
		e.mu.Lock()
		e.lost.Add(m.Subject)
		e.mu.Unlock()
		e.refuseWrite(m, reason)
		return true
	}
	m.NoteUpload()
	return true
}

// maxServedBytes bounds the names of the groups in a write. Further groups get it at both ends.
const maxServedBytes = 4 << 10

// newWrite returns m as it crosses the link. The groups of a write are those that the hub must leave out,
// because the edge has served them.
func newWrite(m *broker.Msg) *broker.LeafMsg {
	w, size := &broker.LeafMsg{Subject: m.Subject, Reply: m.Reply, Header: m.Header, Data: m.Data, Request: true}, 0
	if !plan.Writable(m.Subject) { // a request to the API
		return w
	}
	for _, group := range m.GroupsServedHere() {
		size += len(group)
		if size <= maxServedBytes && len(w.Groups) < traffic.MaxGroups {
			w.Groups = append(w.Groups, group)
		}
	}
	return w
}

// GoesUpWithPrefix reports whether a live entry with a prefix takes subj, which is then no write.
func GoesUpWithPrefix(s *plan.Settings, subj []byte) bool {
	return slices.ContainsFunc(s.Live, func(live plan.Live) bool {
		return live.IsUp() && live.Prefix != "" && plan.Matches(live.Subject(), subj)
	})
}
