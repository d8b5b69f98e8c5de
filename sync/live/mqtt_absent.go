package live

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"petiole/internal/fleet/plan"
	"petiole/internal/nats/broker"
	"petiole/sync/frame"
	"petiole/sync/live/absent"
	"petiole/sync/live/traffic"
)

// settleWithin is how long the subscriptions of the last connection hold on a new one that names no entry.
const settleWithin = 15 * time.Second

// absentLink implements [absent.Link].
type absentLink struct{ *Link }

func (l absentLink) Lock()   { l.work.Lock() }
func (l absentLink) Unlock() { l.work.Unlock() }

func (l absentLink) IsCurrent() bool {
	return l.s.Context().Err() == nil && !l.claims.superseded.Load()
}

func (l absentLink) Holds() bool {
	last, holding := l.successor()
	return holding && !last.mqtt.withdrew.Load()
}

func (l absentLink) State() absent.State {
	return absent.State{
		Away: l.Away(), Settled: l.knowsInterest() && (len(l.entries) > 0 || l.mqtt.mature),
		Leaving: l.held.Load() != nil, Inherits: l.inherits != nil,
	}
}

func (l absentLink) Record() absent.Record {
	var list []absent.Interest
	for _, channel := range slices.Sorted(maps.Keys(l.entries)) {
		e := l.entries[channel]
		in := absent.Interest{Entry: e.Live, Retains: !e.NoRetain && l.s.Has(frame.FeatureRetained), Tally: e.Tally}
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
	return absent.Record{Account: l.account.Name(), Entries: list, Edge: l.describeEdge()}
}

// describeEdge returns nil at an edge.
func (l absentLink) describeEdge() *absent.Edge {
	if l.id == nil {
		return nil
	}
	e := &absent.Edge{Account: l.id.Account, Key: l.id.EdgeID, Name: l.id.Name, Deny: l.id.Rights().Subscribe.Deny}
	for _, in := range l.entries {
		if in.accepted && in.IsUp() && !in.NoRetain {
			e.Up = append(e.Up, in.LocalPrefix+in.Subject())
		}
	}
	slices.Sort(e.Up)
	return e
}

func (l absentLink) CountOwed(d absent.Drops) bool {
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

// tallyFor returns the tally of the entry that sends subj to the hub, or nil.
func (e *Edge) tallyFor(subj []byte) *traffic.CounterTree {
	settings, tallies := e.current()
	for _, live := range settings.Live {
		if live.IsUp() && plan.Matches(live.Subject(), subj) {
			return tallies[live]
		}
	}
	return nil
}

// EndCounting stops counting what the hub misses, until the next call of [Edge.Set]. It is for an edge that has
// left its hub. A link that only closes must not call it: clients are still acknowledged meanwhile.
func (e *Edge) EndCounting() { e.absence.End() }

// settleMoved counts what this node has lost on its last connection to an edge that has another node now. If that
// connection still seems open, the count waits for its end.
func (h *Hub) settleMoved(a *absent.Counter, d traffic.Device, got *arrivals) {
	l, had := a.Link().(absentLink)
	if had { // the next node fetches them only now
		l.work.Lock()
		got.settleStates(l.mqtt.states, l.connection, time.Now())
		l.work.Unlock()
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if had && h.links[l.id] != nil {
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
			var o absent.Owed
			if data, err := h.o.Nodes.Call(ctx, node, RelayService, request); err == nil && json.Unmarshal(data, &o) == nil {
				l.mqtt.absence.Adopt(&o)
			}
		})
	}
	calls.Wait()
}

// takeOwed returns and forgets what this node owes an edge. got is what the edge got on its last connection, or nil.
func (h *Hub) takeOwed(d traffic.Device, got *arrivals) absent.Owed {
	a := h.absent.Find(d)
	if a == nil {
		return absent.Owed{}
	}
	h.settleMoved(a, d, got)
	return a.TakeOwed()
}

// shareRecords is [absent.HubOptions.Share].
func (h *Hub) shareRecords(node string, s absent.Shared) error {
	return h.share(node, relayRequest{Shared: s})
}

// NodeUp exchanges the records of absent edges with another node. Call it for each node that is up once
// [Hub.ServeRelay] is served, and for each that comes up later. It does not block.
func (h *Hub) NodeUp(node string) {
	h.rescanRetained()
	h.absent.NodeUp(node)
}

// RouteBroken reports a doubt if an edge wanted one of the MQTT messages that this node has sent to another one since
// the given time. That node may have neither sent nor counted them. subjects has their subjects by account.
func (h *Hub) RouteBroken(node string, since time.Time, subjects map[string][]string) {
	if h.absent.WantedAt(node, since, subjects) {
		h.flights.Report()
	}
}

// Save writes what the next start must know. Call it after the connections have ended.
func (h *Hub) Save() {
	h.stopped.Store(true)
	h.flights.Flush()
	if err := h.absent.Save(); err != nil {
		h.o.Log.Warn("the latest changes of retained messages for absent edges are not saved", "err", err)
	}
}
