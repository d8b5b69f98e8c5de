package live

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"petiole/internal/broker"
	"petiole/internal/fleet/plan"
	"petiole/sync/live/retained"
	"petiole/sync/live/traffic"
)

// A hub's node saves what it knows about its edges for MQTT: their subscriptions, the retained messages that they
// have missed, and the clearings of their topics. The next node that an edge connects to fetches what it is owed.

// forgetAbsent is how long a hub counts for an edge that does not return.
const forgetAbsent = 30 * 24 * time.Hour

// The buckets in a hub's meta database. The first has a [savedInterest] for each edge, and the second its [retained.Missed].
const (
	edgesBucket  = "live-edges"
	missedBucket = "live-missed"
)

// savedEdge is what a hub needs to count for an edge without its connection.
type savedEdge struct {
	Account string    `json:"account,omitempty"` // as in its identity
	Key     string    `json:"key"`
	Name    string    `json:"name"`
	Deny    []string  `json:"deny,omitempty"`
	Up      []string  `json:"up,omitempty"`   // the subjects at the hub on which its retained messages arrive
	Since   time.Time `json:"since,omitzero"` // the first start of the node that the edge was absent at
}

// describeEdge returns nil at an edge.
func (l *Link) describeEdge() *savedEdge {
	if l.id == nil {
		return nil
	}
	e := &savedEdge{Account: l.id.Account, Key: l.id.EdgeID, Name: l.id.Name, Deny: l.id.Rights().Subscribe.Deny}
	for _, in := range l.entries {
		if in.accepted && in.IsUp() && !in.NoRetain {
			e.Up = append(e.Up, in.LocalPrefix+in.Subject())
		}
	}
	slices.Sort(e.Up)
	return e
}

// linkedSubject returns the subject to which an edge's link subscribes while it gets the edge's messages. Nothing is
// published to it. A hold keeps the subscription, and passes it on like the others.
func linkedSubject(key string) string {
	return broker.LinkReplyPrefix + traffic.ReplyID(key) + ".linked"
}

// linkedSomewhere reports whether a link at any node gets the edge's messages. An older node shows that only by
// its wildcard for the edge's replies. nodes may be nil.
func (e *savedEdge) linkedSomewhere(acc *broker.Account, nodes Nodes) func() bool {
	subj, reply := linkedSubject(e.Key), broker.LinkReplyPrefix+traffic.ReplyID(e.Key)+"."+strings.Repeat("A", broker.LinkTagLen)+".x"
	return func() bool {
		return acc.HasSubscription(subj) || nodes != nil && nodes.HasOlder() && acc.HasInterest(reply)
	}
}

// showLinked keeps the subscription to [linkedSubject] current. It ends the counting at the edge's last node, so it
// waits until all nodes route by the edge's subscriptions. settled says that this node has them. The caller holds l.work.
func (l *Link) showLinked(settled bool) {
	m := &l.mqtt
	subscribe := func() { m.linked, _ = l.Leaf().Subscribe(linkedSubject(l.id.EdgeID), "") } // it fails only if the leaf is closed
	switch {
	case l.hub == nil || l.Leaf() == nil || l.held.Load() != nil:
	case !l.isCurrent():
		if m.linked != nil {
			m.linked.Close()
		}
		m.linked, m.shown = nil, false
	case m.shown || !settled && l.inherits == nil:
	case l.inherits != nil || l.hub.o.Nodes == nil:
		m.shown = true
		subscribe()
	default:
		m.shown = true
		go func() {
			ctx, cancel := context.WithTimeout(l.s.Context(), saveInterestEvery) // then the new record ends the counting anyway
			defer cancel()
			_ = l.hub.o.Nodes.SettleMessages(ctx) // the messages of a silent node reach neither this node nor the last one
			l.work.Lock()
			defer l.work.Unlock()
			if l.isCurrent() && m.linked == nil {
				subscribe()
				m.absence.update(l)
			}
		}()
	}
}

// recordKey returns the edge's key in edgesBucket, which is also the prefix of its keys in missedBucket.
func recordKey(d traffic.Device) string { return fmt.Sprintf("%x:%s/", d.Account, d.Key) }

// absenceOf returns the counter for an edge.
func (h *Hub) absenceOf(d traffic.Device) *absence {
	h.mu.Lock()
	defer h.mu.Unlock()
	a := h.absences[d]
	if a == nil {
		key := recordKey(d)
		a = &absence{log: h.o.Log, hub: h, meta: h.o.Meta, bucket: edgesBucket, key: key, missed: retained.NewMissed(h.o.Meta, missedBucket, key)}
		h.absences[d] = a
	}
	return a
}

// restoreAbsences counts for the edges that this node had before its start.
func (h *Hub) restoreAbsences() error {
	if h.o.Meta == nil {
		return nil
	}
	if err := h.retained.Load(); err != nil {
		return err
	}
	missed := map[string]bool{}
	err := h.o.Meta.ForEach(missedBucket, "", func(key string, _ []byte) error {
		missed[key[:strings.IndexByte(key, '/')+1]] = true
		return nil
	})
	list, unread := h.records("")
	var stamped []savedInterest
	for _, s := range list {
		h.watchClearings(&s)
		counts := h.owns(&s) && !s.isEmpty()
		if !counts && !missed[recordKey(s.device())] {
			continue
		}
		if s.Edge.Since.IsZero() {
			s.Edge.Since = time.Now().UTC()
			stamped = append(stamped, s)
		}
		a := h.absenceOf(s.device())
		err = cmp.Or(err, a.missed.Load())
		h.follow(a, s)
	}
	h.storeRecords(stamped...)
	return cmp.Or(err, unread)
}

// Save writes what the next start must know. Call it after the connections have ended.
func (h *Hub) Save() {
	h.stopped.Store(true)
	h.flights.flush()
	h.mu.Lock()
	saves := []func() error{h.retained.Save}
	for _, a := range h.absences {
		saves = append(saves, a.missed.Save)
	}
	h.mu.Unlock()
	for _, save := range saves {
		if err := save(); err != nil {
			h.o.Log.Warn("the latest changes of retained messages for absent edges are not saved", "err", err)
			return
		}
	}
}

// expire ends the counting when the edge has returned to another node, is revoked, or at the deadline. elsewhere
// says that it had another node a minute ago, which has had the time to fetch. The caller holds a.mu.
func (a *absence) expire(edge *savedEdge, linked func() bool, deadline time.Time, elsewhere bool) {
	round := a.round
	time.AfterFunc(time.Minute, func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		moved := !a.linked.Load() && linked()
		revoked := a.hub.o.Revoked != nil && a.hub.o.Revoked(edge.Key)
		switch l := a.link; {
		case a.round != round:
		case l != nil && l.isCurrent() && !a.linked.Load(): // an earlier connection has ended after this one began
			a.stop()
		case moved && elsewhere || revoked || time.Now().After(deadline):
			a.stop()
			a.forget(!revoked)
		default:
			a.expire(edge, linked, deadline, moved)
		}
	})
}

// forget removes the edge's records. If lost is set, the messages that it is still owed count as drops. The
// caller holds a.mu.
func (a *absence) forget(lost bool) {
	for range a.missed.Take() {
		if lost {
			a.hub.total.LoseMissed()
		}
	}
	a.saved, a.peer = "", savedInterest{}
	if a.meta != nil {
		go a.hub.saveRecord(a)
	}
}

// owed is what a node passes on to the node that an edge has returned to.
type owed struct {
	Missed  []retained.MissedTopic `json:"missed,omitempty"`
	Cleared [][]byte               `json:"cleared,omitempty"`
	Drops   []owedDrops            `json:"drops,omitempty"`
}

// owedDrops are an entry's drops that no connection has counted.
type owedDrops struct {
	Entry plan.Live `json:"entry"`
	Count uint64    `json:"count"`
	Last  int64     `json:"last"`
}

// takeOwed returns and forgets what this node owes an edge. got is what the edge got on its last connection, or nil.
func (h *Hub) takeOwed(d traffic.Device, got *arrivals) (o owed) {
	h.mu.Lock()
	a := h.absences[d]
	h.mu.Unlock()
	if a == nil {
		return o
	}
	h.settleMoved(a, d, got)
	o.Missed = a.missed.Take()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.collect()
	o.Drops, a.unseen = a.unseen, nil
	if edge := a.peer.Edge; edge != nil {
		for _, subject := range h.retained.Clearings(a.peer.Account, edge.Up) {
			o.Cleared = append(o.Cleared, []byte(subject))
		}
	}
	return o
}

// settleMoved counts what this node has lost on its last connection to an edge that has another node now. If that
// connection still seems open, the count waits for its end.
func (h *Hub) settleMoved(a *absence, d traffic.Device, got *arrivals) {
	a.mu.Lock()
	l := a.link
	a.mu.Unlock()
	h.mu.Lock()
	defer h.mu.Unlock()
	if l != nil && h.links[l.id] != nil {
		l.mqtt.reported = cmp.Or(l.mqtt.reported, got, &arrivals{})
	} else if p := h.past[d]; p != nil {
		p.settleMQTT(got)
	}
}

// fetchOwed asks the other nodes what they owe the edge of l. A node that does not answer counts it as lost.
func (h *Hub) fetchOwed(l *Link) {
	if h.o.Nodes == nil || !l.await(0) {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), relayTimeout) // an answer must not be lost with the link
	defer cancel()
	d := deviceOf(l.id)
	request, _ := json.Marshal(relayRequest{Account: d.Account, Device: d.Key, Owed: true, Earlier: l.mqtt.earlier}) // cannot fail: only strings and numbers
	var calls sync.WaitGroup
	for _, node := range h.o.Nodes.PeerNames() {
		calls.Go(func() {
			var o owed
			if data, err := h.o.Nodes.Call(ctx, node, RelayService, request); err == nil && json.Unmarshal(data, &o) == nil {
				l.adoptOwed(&o)
			}
		})
	}
	calls.Wait()
}

func (l *Link) adoptOwed(o *owed) {
	a := l.mqtt.absence
	for _, t := range o.Missed {
		if !a.missed.Adopt(t) {
			l.hub.total.LoseMissed()
		}
	}
	for _, subject := range o.Cleared {
		l.hub.retained.AddClearing(l.account.Name(), string(subject))
	}
	if len(o.Drops) == 0 {
		return
	}
	l.work.Lock()
	defer l.work.Unlock()
	a.mu.Lock()
	a.unseen = append(a.unseen, o.Drops...)
	a.mu.Unlock()
	a.update(l)
}
