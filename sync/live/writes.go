package live

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/internal/access/accounts"
	"petiole/internal/broker"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/api"
	"petiole/internal/subject"
	"petiole/sync/carrier"
	"petiole/sync/frame"
	"petiole/sync/live/lanes"
	"petiole/sync/live/traffic"
)

// A client's write to an import goes to the hub, even if the setting hub_api is off. The hub checks
// the edge's rights. The edge checks them first, because the hub cannot refuse a message that has
// no reply subject.
//
// Clients see an imported bucket as a mirror, so they send its writes to the hub's JetStream API.
// [Edge.writeBucket] takes those. Other writes come to [Edge.Write].

const refusedUnreachable = "it is an import, whose writes go to the hub, and the hub cannot be reached; try again later"

// bucketWrites returns the subject prefixes on which clients write to the imported buckets.
func bucketWrites(s *plan.Settings) (prefixes []string) {
	for _, im := range s.Imports {
		if bucket, ok := strings.CutPrefix(im.Stream, plan.BucketPrefix); ok {
			prefixes = append(prefixes, api.HubAPIPrefix+".$KV."+bucket+".")
		}
	}
	return prefixes
}

// refusedWrite returns the response to a write that has not reached the hub's stream.
func refusedWrite(reason string) []byte {
	b, _ := json.Marshal(&api.Response{Error: api.ErrStreamOfflineReason.With("err", reason)}) // cannot fail: only strings and numbers
	return b
}

// handleWrites replaces the broker handlers that take the writes to imported buckets.
func (e *Edge) handleWrites(s *plan.Settings) {
	var subs []*broker.Subscription
	for _, prefix := range bucketWrites(s) {
		account := e.o.Broker.Account().Named(cmp.Or(s.Account, accounts.Global))
		if sub, err := account.Handle(prefix+">", broker.Requests(e.writeBucket)); err == nil { // the subject is valid, because the import's name was validated
			subs = append(subs, sub)
		}
	}
	e.mu.Lock()
	subs, e.writes = e.writes, subs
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
	if e.refusesKey(m) {
		return
	}
	e.awaitHandover()
	l, reason := e.Link(), refusedUnreachable
	if l != nil && l.Why(string(m.Subject)) == "" {
		header := m.Header
		if guard := e.guard.Load(); guard != nil {
			header = (*guard)(m.Subject[len(api.HubAPIPrefix+"."):], header, m.Data)
		}
		reason = l.sendWrite(&broker.LeafMsg{Subject: m.Subject, Reply: m.Reply, Header: header, Data: m.Data, Request: true}, traffic.ChannelWrite)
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

// refuseWrite tells the client that its write has not gone to the hub. A client that wants no reply
// cannot be told why, so the edge's status shows the reason.
func (e *Edge) refuseWrite(m *broker.Msg, reason string) {
	if len(m.Reply) > 0 {
		m.Respond(nil, refusedWrite(reason))
		return
	}
	e.other.Drop("a write was refused: "+reason, time.Now())
	m.Deny()
}

// Write passes a client's publish to an import's subject on to the hub, or a request that removes
// messages from an import. It answers the client with an error if it cannot. It reports false if it
// leaves m alone, because m came from the hub or belongs to a live entry with a prefix.
//
// Write blocks while the line is busy. Dropping a message instead would leave a hole in an object.
func (e *Edge) Write(m *broker.Msg) bool {
	settings, _ := e.current()
	if goesUpWithPrefix(settings, m.Subject) || !m.ClaimForHub() {
		return false
	}
	if e.refusesKey(m) {
		return true
	}
	e.awaitHandover()
	if m.HasReceipt() {
		e.writeConfirmed(m)
		return true
	}
	e.mu.Lock()
	l, lost := e.link, e.lost.Has(m.Subject, m.Data)
	e.mu.Unlock()
	reason := refusedUnreachable
	switch {
	case l == nil:
	case lost:
		reason = cmp.Or(l.refusesWrite(m.Subject), "an earlier chunk of the object was refused; put the object again")
	default:
		reason = l.sendWrite(&broker.LeafMsg{Subject: m.Subject, Reply: m.Reply, Header: m.Header, Data: m.Data, Request: true}, traffic.ChannelWrite)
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

func goesUpWithPrefix(s *plan.Settings, subj []byte) bool {
	return slices.ContainsFunc(s.Live, func(live plan.Live) bool {
		return live.IsUp() && live.Prefix != "" && plan.Matches(live.Subject(), subj)
	})
}

// WhyNoWrite returns why an edge would not pass a publish to subj, a subject of an import, on to the
// hub's stream. It returns "" if it would.
func (l *Link) WhyNoWrite(subj string) string {
	if goesUpWithPrefix(l.Settings(), []byte(subj)) {
		return "a live entry with a prefix has the subject"
	}
	return l.refusesWrite([]byte(subj))
}

// sendWrite queues a write in the bulk lane, whose messages never expire. It returns why it could
// not, or "".
func (l *Link) sendWrite(m *broker.LeafMsg, channel uint64) (refused string) {
	r, subj := traffic.Route{Channel: channel, Urgency: carrier.UrgencyBulk, Tally: l.tally, Write: true}, m.Subject
	if traffic.HasPrefix(subj, apiPrefix) {
		r.Channel, r.Strip = traffic.ChannelAPI, len(apiPrefix)
	} else if traffic.HasPrefix(subj, api.HubAPIPrefix+".") {
		r.Channel, r.Strip = traffic.ChannelAPI, len(api.HubAPIPrefix+".")
		subj = subj[r.Strip:]
	}
	for {
		if refused = l.refusesWrite(subj); refused != "" {
			return refused
		}
		short := l.lanes.Backlog(carrier.UrgencyBulk)
		if short == nil {
			break
		}
		select {
		case <-short:
		case <-time.After(presenceTick): // the hub may have stopped answering
		}
	}
	if len(m.Reply) > 0 && !traffic.Answerable(l.Leaf(), m.Reply) {
		return traffic.RefusedReply
	}
	return l.enqueue(m, r)
}

// failWrite tells the client of a queued write that the link has dropped it. Call it without mu.
func (l *Link) failWrite(m *lanes.Item, reason string) {
	if m.Route.Channel == traffic.ChannelConfirmed {
		l.mqtt.writes.take(writeNumber(m.Msg)).Fail(broker.Unavailable, reason)
	} else if len(m.Msg.Reply) > 0 {
		l.Leaf().Account().PublishBytes(m.Msg.Reply, nil, nil, refusedWrite(reason))
	}
}

// refusesWrite returns why the edge cannot send the hub a write to subj, or "".
func (l *Link) refusesWrite(subj []byte) string {
	right := l.publishRight.Load()
	if right == nil || l.Away() || l.s.Context().Err() != nil {
		return refusedUnreachable
	}
	if l.lanes.StopsBulk() {
		return lanes.RefusedStopped
	}
	if slices.ContainsFunc(l.copies().Arriving(), func(a plan.Alias) bool { return a.Overlaps(string(subj)) }) && l.Settings().LimitsWrite(subj) {
		return traffic.RefusedCopy
	}
	return missingRight(&plan.Rights{Publish: *right}, subj)
}

// missingRight returns the reason to refuse a write to subj, or "" if the rights permit it.
func missingRight(r *plan.Rights, subj []byte) string {
	if r.MayPublish(string(subj)) {
		return ""
	}
	return noRightTo(subj)
}

func noRightTo(subj []byte) string {
	return fmt.Sprintf("the hub does not permit this edge to publish to %.256q: permit it there with `hub edges set --publish`, or in the login's permissions or JWT", subj)
}

// decodeWrite fills m from an edge's write to an import. It returns the reason to refuse the write,
// or "".
func (l *Link) decodeWrite(f *frame.Message, m *broker.LeafMsg) (refused string) {
	m.Subject, m.AllGroups = f.Subject, true
	if !subject.ValidPublished(f.Subject) || !plan.Writable(f.Subject) || !f.Request || len(f.Shown) > 0 {
		return "the subject is reserved, so it takes no writes through an import"
	}
	return missingRight(l.id.Rights(), f.Subject)
}

// answerWrite tells an edge's client why the hub has not stored its write.
func (l *Link) answerWrite(reply []byte, reason string) {
	if traffic.HasPrefix(reply, l.replyPrefix) {
		l.send(&broker.LeafMsg{Subject: reply, Data: refusedWrite(reason)})
	}
}

// Close removes the edge's handlers from the broker, until the next call of [Edge.Set]. It does not end a connection.
func (e *Edge) Close() { e.handleWrites(&plan.Settings{}) }
