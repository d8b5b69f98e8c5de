package live

import (
	"cmp"
	"encoding/json"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/accounts"
	"petiole/internal/broker"
	"petiole/internal/guard"
	mqtt "petiole/internal/jetstream/session"
	"petiole/internal/plan"
	"petiole/internal/wire"
	"petiole/storage/metadb"
	"petiole/sync/auth"
	"petiole/sync/frame"
)

// A publisher never waits for an absent peer, but its QoS 1 or 2 message was acknowledged. So the peer's
// last subscriptions stay in the broker, and each such message that they match counts as a drop.

const dropMissed = "an MQTT message at QoS 1 or 2 came while the other end was away; export or import subjects that must arrive"

// forgetAbsent is how long a hub counts for an edge that does not return.
const forgetAbsent = 30 * 24 * time.Hour

// An edge saves the hub's subscriptions under this key, saveInterestAfter after a change.
const (
	metaBucket        = "live"
	interestKey       = "interest"
	saveInterestAfter = 2 * time.Second
)

// peerInterest has the peer's subscriptions under one entry, as this end's broker sees them.
type peerInterest struct {
	Entry plan.Live         `json:"entry"`
	Items []broker.Interest `json:"items"`
	// Retains is set if the entry keeps retained messages current.
	Retains bool `json:"retains,omitempty"`

	tally *tally
}

// absence counts for one peer. Its lock is taken after Link.work, and before the broker's.
type absence struct {
	log    *slog.Logger
	edge   *Edge        // nil at a hub
	missed *knownTopics // for its missedScope

	mu       sync.Mutex
	flows    []*absentFlow
	saving   *time.Timer // at an edge, set while a change of the hub's subscriptions is not saved
	saved    string
	restored bool
}

// absentFlow counts for one entry.
type absentFlow struct {
	live    plan.Live
	leaf    *broker.AbsentLeaf
	linked  atomic.Bool   // the peer has a connection to this node, and so to no other
	unseen  atomic.Uint64 // at a hub, the drops that no open connection has counted
	lastNew atomic.Int64  // the time of the latest of those
}

// isAcknowledged reports whether a message was published over MQTT at QoS 1 or 2.
func isAcknowledged(header []byte) bool {
	qos, _ := wire.HeaderValue(header, mqtt.HeaderQoS)
	return string(qos) == "1" || string(qos) == "2"
}

// follows reports whether a retained message will reach the subscribers when the link is back, and arranges
// that. Only a topic's last value does, so each further message stands for a loss. No queue group gets it.
func (a *absence) follows(in *peerInterest, subj []byte) bool {
	shared := slices.ContainsFunc(in.Items, func(item broker.Interest) bool { return item.Queue != "" && plan.Matches(item.Subject, subj) })
	return in.Retains && !shared && a.missed.miss(string(subj))
}

// interestOf returns the subscriptions that the peer has announced and may have. The caller holds l.work.
func interestOf(l *Link) (list []peerInterest) {
	for _, channel := range slices.Sorted(maps.Keys(l.entries)) {
		e := l.entries[channel]
		in := peerInterest{Entry: e.Live, Retains: !e.NoRetain && l.s.Has(frame.FeatureRetained), tally: e.tally}
		for item := range e.peer {
			if item.Subject = e.prefix + item.Subject; l.id == nil || l.id.Rights().MaySubscribe(item.Subject, item.Queue) {
				in.Items = append(in.Items, item)
			}
		}
		slices.SortFunc(in.Items, func(a, b broker.Interest) int {
			return cmp.Or(cmp.Compare(a.Subject, b.Subject), cmp.Compare(a.Queue, b.Queue))
		})
		if len(in.Items) > 0 {
			list = append(list, in)
		}
	}
	return list
}

// settleWithin is how long the subscriptions of the last connection hold on a new one that names no entry.
const settleWithin = 15 * time.Second

// update starts or ends the counting for the peer of l. The caller holds l.work.
func (a *absence) update(l *Link) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, f := range a.flows {
		if f.linked.Store(l.isCurrent()); l.isCurrent() && l.Leaf() != nil {
			f.handOver(l)
		}
	}
	settled := l.knowsInterest() && (len(l.entries) > 0 || l.mqtt.mature)
	switch {
	case l.isCurrent() && !l.Away():
		if settled {
			a.stop()
			a.saveSoon(l)
		}
	case l.Leaf() != nil && (len(a.flows) == 0 || settled && !l.isCurrent()):
		a.start(l.account, interestOf(l), l)
	}
}

// isCurrent reports whether l is the peer's open connection.
func (l *Link) isCurrent() bool { return l.s.Context().Err() == nil && !l.claims.superseded.Load() }

// handOver adds the drops since the last connection to the counts of a new one, which the fleet view shows.
func (f *absentFlow) handOver(l *Link) {
	for _, e := range l.entries {
		if !succeeds(e.Live, f.live) {
			continue
		}
		if n := f.unseen.Swap(0); n > 0 {
			c := Counters{Dropped: n, LastDrop: time.Unix(0, f.lastNew.Load()), DropReason: dropMissed}
			e.tally.add(c)
			e.tally.parent.add(c)
		}
	}
}

// stop ends the counting. The caller holds a.mu.
func (a *absence) stop() {
	for _, f := range a.flows {
		f.leaf.Close()
	}
	a.flows = nil
}

// start replaces the subscriptions. l is their connection, or nil after a restart. The caller holds a.mu.
func (a *absence) start(acc *broker.Account, list []peerInterest, l *Link) {
	a.stop()
	var id *auth.Identity
	var replies string
	if l != nil && l.id != nil {
		id, replies = l.id, l.replyPrefix+strings.Repeat("A", broker.LinkTagLen)+".x"
	}
	open, warned := l != nil && l.isCurrent(), new(atomic.Bool)
	for _, in := range list {
		f := &absentFlow{live: in.Entry}
		f.linked.Store(open)
		elsewhere := func() bool { return !f.linked.Load() && acc.HasInterest(replies) } // the edge is linked to another node
		f.leaf = acc.NewAbsentLeaf(id == nil, func(subj []byte, retained bool) {
			if l != nil {
				if _, holding := l.successor(); holding {
					return
				}
			}
			t, now := in.tally, time.Now()
			if id == nil {
				t = a.edge.tallyFor(subj)
			} else if _, ok := f.live.ToEdge(string(subj)); !ok || elsewhere() || guard.Matches(id.Rights().Subscribe.Deny, subj, "") {
				t = nil
			}
			if t == nil || retained && a.follows(&in, subj) {
				return
			}
			t.loseMQTT()
			if id != nil && !open {
				f.lastNew.Store(now.UnixNano())
				f.unseen.Add(1)
			}
			if t.drop(dropMissed, now); !warned.Swap(true) {
				attrs := []any{"entry", f.live.String(), "reason", dropMissed}
				if id != nil {
					attrs = append(attrs, "edge", id.Name)
				}
				a.log.Warn("live messages are dropped", attrs...)
			}
		})
		if id != nil {
			a.expire(f, time.Now().Add(forgetAbsent), elsewhere)
		}
		for _, item := range in.Items {
			f.leaf.Subscribe(item.Subject, item.Queue)
		}
		a.flows = append(a.flows, f)
	}
}

// expire ends a flow at a hub when the edge has returned to another node, or at the deadline.
func (a *absence) expire(f *absentFlow, deadline time.Time, elsewhere func() bool) {
	time.AfterFunc(time.Minute, func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		switch i := slices.Index(a.flows, f); {
		case i < 0:
		case elsewhere() || time.Now().After(deadline):
			f.leaf.Close()
			a.flows = slices.Delete(a.flows, i, i+1)
			for subj := range a.missed.list(missedScope, func(string) bool { return true }) { // the other node sends them
				a.missed.remove(missedScope, subj)
			}
		default:
			a.expire(f, deadline, elsewhere)
		}
	})
}

// tallyFor returns the tally of the entry that sends subj to the hub, or nil.
func (e *Edge) tallyFor(subj []byte) *tally {
	settings, tallies := e.current()
	for _, live := range settings.Live {
		if live.IsUp() && plan.Matches(live.Subject(), subj) {
			return tallies[live]
		}
	}
	return nil
}

// savedInterest is what an edge keeps of its last connection.
type savedInterest struct {
	Account string         `json:"account"`
	Entries []peerInterest `json:"entries"`
}

// saveSoon makes an edge save the hub's subscriptions. The caller holds a.mu.
func (a *absence) saveSoon(l *Link) {
	if a.edge == nil || a.edge.o.Meta == nil || a.saving != nil || l.Leaf() == nil {
		return
	}
	a.saving = time.AfterFunc(saveInterestAfter, func() {
		l.work.Lock()
		doc, _ := json.Marshal(savedInterest{l.account.Name(), interestOf(l)}) // cannot fail: only strings
		a.mu.Lock()
		changed := a.saved != string(doc)
		a.saving, a.saved = nil, string(doc)
		a.mu.Unlock()
		l.work.Unlock()
		if changed {
			_ = a.edge.o.Meta.Put(metaBucket, metadb.KV{Key: interestKey, Value: doc}) // the next start then counts by older subscriptions
		}
	})
}

// end stops the counting at an edge that closes its link.
func (a *absence) end() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.stop()
	a.restored = false
}

// restore starts the counting at an edge before its first connection. Further calls do nothing until end.
func (a *absence) restore() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.edge.o.Meta == nil || a.restored {
		return
	}
	a.restored = true
	err := a.edge.o.Meta.ForEach(metaBucket, interestKey, func(_ string, doc []byte) error {
		var saved savedInterest
		if err := json.Unmarshal(doc, &saved); err != nil {
			return err
		}
		a.saved = string(doc)
		a.start(a.edge.o.Broker.Account().Named(cmp.Or(saved.Account, accounts.Global)), saved.Entries, nil)
		return nil
	})
	if err != nil {
		a.log.Warn("the hub's last subscriptions cannot be read, so drops are not counted until the link is up", "err", err)
	}
}

// absenceOf returns the counter for an edge.
func (h *Hub) absenceOf(id *auth.Identity) *absence {
	h.mu.Lock()
	defer h.mu.Unlock()
	a := h.absences[deviceOf(id)]
	if a == nil {
		a = &absence{log: h.o.Log, missed: newKnownTopics(nil)}
		h.absences[deviceOf(id)] = a
	}
	return a
}
