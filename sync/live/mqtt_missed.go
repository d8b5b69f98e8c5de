package live

import (
	"cmp"
	"encoding/json"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/access/accounts"
	"petiole/internal/access/guard"
	"petiole/internal/broker"
	"petiole/internal/fleet/plan"
	"petiole/storage/metadb"
	"petiole/sync/frame"
	"petiole/sync/live/retained"
	"petiole/sync/live/traffic"
)

// A publisher never waits for an absent peer, but its QoS 1 or 2 message was acknowledged. So the peer's
// last subscriptions stay in the broker, and each such message that they match counts as a drop.

// An edge saves the hub's subscriptions under this key.
const (
	metaBucket  = "live"
	interestKey = "interest"
)

// A crash forgets the subscriptions that are not saved, and nothing counts what they miss. So a change is saved
// soon. To spare flash memory, a peer that keeps changing them gets one write per interval, after a burst.
const (
	saveInterestAfter = 250 * time.Millisecond
	saveInterestEvery = 2 * time.Second
	saveInterestBurst = 16
)

// peerInterest has the peer's subscriptions under one entry, as this end's broker sees them.
type peerInterest struct {
	Entry plan.Live         `json:"entry"`
	Items []broker.Interest `json:"items"`
	// Retains is set if the entry keeps retained messages current.
	Retains bool `json:"retains,omitempty"`

	tally *traffic.Tally
}

// absence counts for one peer. Its lock is taken after Link.work, and before the broker's.
type absence struct {
	log    *slog.Logger
	edge   *Edge // nil at a hub
	hub    *Hub  // nil at an edge
	missed *retained.Missed
	linked atomic.Bool // the peer has a connection to this node, and so to no other

	// The place of the peer's subscriptions. meta may be nil.
	meta        traffic.Meta
	bucket, key string

	mu       sync.Mutex
	link     *Link // the latest open connection
	peer     savedInterest
	flows    []*absentFlow
	round    int         // counts the calls of stop
	unseen   []owedDrops // wait for a connection that has their entries
	saving   *time.Timer // set while a change of the peer's subscriptions is not saved
	saved    string
	paced    time.Time // when the last save would have come without the burst
	restored bool
	yielded  bool // another node counts for the edge
}

// absentFlow counts for one entry.
type absentFlow struct {
	live    plan.Live
	leaf    *broker.AbsentLeaf
	unseen  atomic.Uint64 // at a hub, the drops that no open connection has counted
	lastNew atomic.Int64  // the time of the latest of those
}

// follows reports whether a retained message will reach the subscribers when the link is back, and arranges
// that. Only a topic's last value does, so each further message stands for a loss. No queue group gets it.
func (a *absence) follows(in *peerInterest, m *broker.Msg) bool {
	shared := slices.ContainsFunc(in.Items, func(item broker.Interest) bool {
		return item.Queue != "" && plan.Matches(item.Subject, m.Subject) && guard.Accessible(guard.ParseAccess(item.Access), m.Subject)
	})
	return in.Retains && !shared && a.missed.Add(m)
}

// interestOf returns the subscriptions that the peer has announced and may have. The caller holds l.work.
func interestOf(l *Link) savedInterest {
	var list []peerInterest
	for _, channel := range slices.Sorted(maps.Keys(l.entries)) {
		e := l.entries[channel]
		in := peerInterest{Entry: e.Live, Retains: !e.NoRetain && l.s.Has(frame.FeatureRetained), tally: e.Tally}
		for item := range e.peer {
			item = e.local(item)
			if l.id == nil || l.id.Rights().MaySubscribe(item.Subject, item.Queue) {
				in.Items = append(in.Items, item)
			} else if e.narrowed {
				in.Items = appendPlanned(in.Items, item, l.id.Rights().Subscribe.Live)
			}
		}
		slices.SortFunc(in.Items, func(a, b broker.Interest) int {
			return cmp.Or(cmp.Compare(a.Subject, b.Subject), cmp.Compare(a.Queue, b.Queue), cmp.Compare(a.Access, b.Access))
		})
		if len(in.Items) > 0 {
			list = append(list, in)
		}
	}
	return savedInterest{Account: l.account.Name(), Entries: list, Edge: l.describeEdge()}
}

// settleWithin is how long the subscriptions of the last connection hold on a new one that names no entry.
const settleWithin = 15 * time.Second

// update starts or ends the counting for the peer of l. The caller holds l.work.
func (a *absence) update(l *Link) {
	a.mu.Lock()
	defer a.mu.Unlock()
	current := l.isCurrent()
	if a.linked.Store(current); current {
		a.link, a.yielded = l, false
	}
	if current && l.Leaf() != nil {
		a.collect()
		a.unseen = slices.DeleteFunc(a.unseen, l.countOwed)
	}
	settled := l.knowsInterest() && (len(l.entries) > 0 || l.mqtt.mature)
	l.showLinked(settled)
	switch {
	case l.isCurrent() && !l.Away():
		if settled {
			a.stop()
			a.unseen = nil
			a.saveSoon(l)
			if a.saving != nil && a.saved == "" && l.mqtt.linked != nil && a.hub.o.Nodes != nil {
				a.saving.Reset(0) // the last node may be about to stop, and would then count while it misses this node
			}
			if a.hub != nil && l.Leaf() == nil { // the edge has no entries any more
				a.forget(true)
			}
		}
	case l.Leaf() != nil && !a.yielded && (len(a.flows) == 0 || settled && !l.isCurrent()):
		a.start(l.account, interestOf(l), l)
	}
}

// beginAbsence starts the counting as soon as the connection has ended. The link closes later, because that waits for
// the session's goroutines. Further calls do nothing.
func (l *Link) beginAbsence() {
	l.work.Lock()
	defer l.work.Unlock()
	if !l.mqtt.ended.Load() {
		l.peerChanged()
		l.mqtt.ended.Store(true)
	}
}

// countsRefusal reports whether the link must take a refused message, and count its drop. That holds from the moment
// at which the peer is gone until the absence counts.
func (l *Link) countsRefusal(m *broker.LeafMsg, r *traffic.Route) bool {
	return (r.Refused == traffic.RefusedClosed || r.Refused == traffic.RefusedAway) && r.Entry != nil && traffic.IsPromised(m, r) &&
		!l.mqtt.ended.Load() && !l.claims.superseded.Load() && l.held.Load() == nil
}

// isCurrent reports whether l is the peer's open connection.
func (l *Link) isCurrent() bool { return l.s.Context().Err() == nil && !l.claims.superseded.Load() }

// countOwed adds drops since the last connection to the counts of l, which the fleet view shows. It reports false
// if l has no such entry. The caller holds l.work.
func (l *Link) countOwed(d owedDrops) bool {
	for _, e := range l.entries {
		if traffic.Succeeds(e.Live, d.Entry) {
			c := Counters{Dropped: d.Count, LastDrop: time.Unix(0, d.Last), DropReason: traffic.DropMissed}
			e.Tally.Add(c)
			e.Tally.Parent.Add(c)
			return true
		}
	}
	return false
}

// collect moves the flows' drops to a.unseen. The caller holds a.mu.
func (a *absence) collect() {
	for _, f := range a.flows {
		if n := f.unseen.Swap(0); n > 0 {
			a.unseen = append(a.unseen, owedDrops{f.live, n, f.lastNew.Load()})
		}
	}
}

// stop ends the counting. The caller holds a.mu.
func (a *absence) stop() {
	for _, f := range a.flows {
		f.leaf.Close()
	}
	a.collect()
	a.flows = nil
	a.round++
}

// start replaces the subscriptions. l is their connection, or nil after a restart. The caller holds a.mu.
func (a *absence) start(acc *broker.Account, peer savedInterest, l *Link) {
	a.peer = peer
	edge, open, warned := peer.Edge, l != nil && l.isCurrent(), new(atomic.Bool)
	a.linked.Store(open)
	var linked func() bool
	if edge != nil {
		linked = edge.linkedSomewhere(acc, a.hub.o.Nodes)
	}
	var flows []*absentFlow
	for _, in := range peer.Entries {
		f := &absentFlow{live: in.Entry}
		f.leaf = acc.NewAbsentLeaf(edge == nil, func(m *broker.Msg, retained bool) {
			if l != nil {
				if last, holding := l.successor(); holding && !last.mqtt.withdrew.Load() {
					return
				}
			}
			t := in.tally
			if edge == nil {
				t = a.edge.tallyFor(m.Subject)
			} else if _, ok := f.live.ToEdge(string(m.Subject)); !ok || !a.linked.Load() && linked() || guard.Matches(edge.Deny, m.Subject, "") {
				t = nil
			}
			if t == nil || retained && a.follows(&in, m) {
				return
			}
			if edge != nil && !open {
				f.lastNew.Store(time.Now().UnixNano())
				f.unseen.Add(1)
				t = &a.hub.total // the next connection would also take over the drop from the old one's tally
			}
			if t.LoseMissed(); !warned.Swap(true) {
				attrs := []any{"entry", f.live.String(), "reason", traffic.DropMissed}
				if edge != nil {
					attrs = append(attrs, "edge", edge.Name)
				}
				a.log.Warn("live messages are dropped", attrs...)
			}
		})
		for _, item := range in.Items {
			f.leaf.Subscribe(item)
		}
		flows = append(flows, f)
	}
	a.stop() // only now, so that no message passes uncounted
	if a.flows = flows; edge != nil {
		a.expire(edge, linked, cmp.Or(edge.Since, time.Now()).Add(forgetAbsent), false)
	}
}

// tallyFor returns the tally of the entry that sends subj to the hub, or nil.
func (e *Edge) tallyFor(subj []byte) *traffic.Tally {
	settings, tallies := e.current()
	for _, live := range settings.Live {
		if live.IsUp() && plan.Matches(live.Subject(), subj) {
			return tallies[live]
		}
	}
	return nil
}

// savedInterest is what an end keeps of the peer's last connection.
type savedInterest struct {
	Account string         `json:"account"`
	Entries []peerInterest `json:"entries"`
	Edge    *savedEdge     `json:"edge,omitempty"`  // nil at an edge
	Owner   *ownership     `json:"owner,omitempty"` // nil outside a cluster
}

// saveSoon saves the peer's subscriptions. The caller holds a.mu.
func (a *absence) saveSoon(l *Link) {
	if a.meta == nil || a.saving != nil || l.Leaf() == nil {
		return
	}
	wait := max(saveInterestAfter, time.Until(a.paced.Add(-saveInterestBurst*saveInterestEvery)))
	a.saving = time.AfterFunc(wait, func() {
		l.work.Lock()
		doc, _ := json.Marshal(interestOf(l)) // cannot fail: only strings
		a.mu.Lock()
		changed := a.saved != string(doc) && !a.yielded
		if a.saving = nil; changed {
			a.saved, a.paced = string(doc), time.Now().Add(max(time.Until(a.paced), 0)+saveInterestEvery)
		}
		a.mu.Unlock()
		l.work.Unlock()
		if changed && a.hub != nil {
			a.hub.saveRecord(a)
		} else if changed {
			_ = a.meta.Put(a.bucket, metadb.KV{Key: a.key, Value: doc}) // the next start then counts by older subscriptions
		}
	})
}

// EndCounting stops counting what the hub misses, until the next call of [Edge.Set]. It is for an edge that has
// left its hub. A link that only closes must not call it: clients are still acknowledged meanwhile.
func (e *Edge) EndCounting() { e.absence.end() }

func (a *absence) end() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.stop()
	a.restored = false
}

// restore starts the counting at an edge before its first connection. Further calls do nothing until [Edge.EndCounting].
func (a *absence) restore() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.meta == nil || a.restored {
		return
	}
	a.restored = true
	err := a.meta.ForEach(a.bucket, a.key, func(_ string, doc []byte) error {
		var saved savedInterest
		if err := json.Unmarshal(doc, &saved); err != nil {
			return err
		}
		a.saved = string(doc)
		a.start(a.edge.o.Broker.Account().Named(cmp.Or(saved.Account, accounts.Global)), saved, nil)
		return nil
	})
	if err != nil {
		a.log.Warn("the hub's last subscriptions cannot be read, so drops are not counted until the link is up", "err", err)
	}
}
