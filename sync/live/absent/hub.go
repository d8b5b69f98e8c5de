package absent

import (
	"cmp"
	"log/slog"
	"strings"
	"sync"
	"time"

	"petiole/internal/nats/broker"
	"petiole/sync/live/retained"
	"petiole/sync/live/traffic"
)

// A hub's node saves what it knows about its edges for MQTT: their subscriptions, the retained messages that they
// have missed, and the clearings of their topics. The next node that an edge connects to fetches what it is owed.

// forgetAbsent is how long a hub counts for an edge that does not return.
const forgetAbsent = 30 * 24 * time.Hour

// The buckets in a hub's meta database. The first has a [Record] for each edge, and the second its [retained.Missed].
const (
	edgesBucket  = "live-edges"
	missedBucket = "live-missed"
)

// HubOptions holds the dependencies of a [Hub].
type HubOptions struct {
	Broker   *broker.Server
	Retained *retained.Hub
	Total    *traffic.CounterTree // counts the drops of all edges
	Meta     traffic.Meta         // may be nil
	Log      *slog.Logger
	Stopped  func() bool           // reports whether the node has stopped
	Revoked  func(key string) bool // reports whether a device is revoked or replaced; may be nil

	Nodes Nodes // nil for a single hub
	// Share passes s to [Hub.Take] at another node, and waits for that.
	Share func(node string, s Shared) error
}

// Hub has the counters and the records of a node's edges.
type Hub struct {
	o HubOptions

	recording sync.Mutex // orders the changes of the edges' records; taken before mu and Counter.mu
	recorded  sync.Map   // the time at which this run has last stored the record of each device

	mu       sync.Mutex
	counters map[traffic.Device]*Counter
}

// NewHub returns a hub that counts for the edges of its last run.
func NewHub(o HubOptions) *Hub {
	h := &Hub{o: o, counters: map[traffic.Device]*Counter{}}
	if err := h.restore(); err != nil {
		o.Log.Warn("the edges' last subscriptions cannot be read, so their drops are not counted until they connect", "err", err)
	}
	return h
}

// Find returns the counter for an edge, or nil.
func (h *Hub) Find(d traffic.Device) *Counter {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.counters[d]
}

// CounterOf returns the counter for an edge, which it creates if necessary.
func (h *Hub) CounterOf(d traffic.Device) *Counter {
	h.mu.Lock()
	defer h.mu.Unlock()
	a := h.counters[d]
	if a == nil {
		key := recordKey(d)
		a = &Counter{log: h.o.Log, hub: h, device: d, pace: newPace(), meta: h.o.Meta, bucket: edgesBucket, key: key, missed: retained.NewMissed(h.o.Meta, missedBucket, key)}
		h.counters[d] = a
	}
	return a
}

// restore counts for the edges that this node had before its start.
func (h *Hub) restore() error {
	if h.o.Meta == nil {
		return nil
	}
	if err := h.o.Retained.Load(); err != nil {
		return err
	}
	missed := map[string]bool{}
	err := h.o.Meta.ForEach(missedBucket, "", func(key string, _ []byte) error {
		missed[key[:strings.IndexByte(key, '/')+1]] = true
		return nil
	})
	list, unread := h.records("")
	var stamped []Record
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
		a := h.CounterOf(s.device())
		err = cmp.Or(err, a.missed.Load())
		h.follow(a, s)
	}
	h.storeRecords(stamped...)
	return cmp.Or(err, unread)
}

// Save writes the clearings, and the retained messages that the edges are owed.
func (h *Hub) Save() error {
	h.mu.Lock()
	saves := []func() error{h.o.Retained.Save}
	for _, a := range h.counters {
		saves = append(saves, a.missed.Save)
	}
	h.mu.Unlock()
	for _, save := range saves {
		if err := save(); err != nil {
			return err
		}
	}
	return nil
}

// expire ends the counting when the edge has returned to another node, is revoked, or at the deadline. elsewhere
// says that it had another node a minute ago, which has had the time to fetch. The caller holds a.mu.
func (a *Counter) expire(edge *Edge, linked func() bool, deadline time.Time, elsewhere bool) {
	round := a.round
	time.AfterFunc(time.Minute, func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		moved := !a.linked.Load() && linked()
		revoked := a.hub.o.Revoked != nil && a.hub.o.Revoked(edge.Key)
		switch l := a.link; {
		case a.round != round:
		case l != nil && l.IsCurrent() && !a.linked.Load(): // an earlier connection has ended after this one began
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
func (a *Counter) forget(lost bool) {
	for _, t := range a.missed.Take() {
		if lost && !t.WasUnderway() {
			a.hub.o.Total.LoseMissed()
		}
	}
	a.saved, a.peer = "", Record{}
	if a.meta != nil {
		go a.hub.saveRecord(a)
	}
}
