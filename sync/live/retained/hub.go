package retained

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
	"petiole/sync/live/traffic"
	"petiole/sync/session"
)

// clearedBucket has a hub's cleared topics.
const clearedBucket = "live-cleared"

// HubOptions holds the dependencies of a [Hub].
type HubOptions struct {
	Store   Store        // nil unless the hub serves MQTT
	Meta    traffic.Meta // may be nil
	Log     *slog.Logger
	Stopped func() bool // reports whether the node has stopped
	// Renewed gets the subjects whose values an edge has renewed. Other nodes must pass them to [TakeRenewals].
	Renewed func(account string, subjects []string)
}

// maxClearings limits the topics of an account in [Hub] and in mappedScope.
const maxClearings = 1 << 16

// Hub has the topics of upward entries that were cleared at a hub's node. A replaced value needs no record,
// because its place shows that it is newer.
type Hub struct {
	o       HubOptions
	watches watches
	// topics has a scope for each account. A topic's place is the time of its clearing. Its version is the
	// first place of the values that are newer than the clearing, or unverified.
	topics *knownTopics

	mu      sync.Mutex                 // taken before that of topics
	undated map[string]map[string]bool // by account, the topics that wait for [Hub.date]
}

// NewHub returns a hub without clearings.
func NewHub(o HubOptions) *Hub {
	return &Hub{o: o, topics: newKnownTopics(o.Meta, clearedBucket, ""), undated: map[string]map[string]bool{}}
}

// Load reads the clearings of the last run. Call it before the other methods.
func (h *Hub) Load() error { return h.topics.load() }

// Save writes all changes.
func (h *Hub) Save() error { return h.topics.save(true) }

// Attach registers a Sync with an edge's session. rights returns the edge's present rights. The Sync calls
// prepare before its first request, and that may block. Attach returns nil if the hub has no store.
func (h *Hub) Attach(s *session.Session, l Link, missed *Missed, name string, rights func() *plan.Rights, prepare func()) *Sync {
	return attach(&Sync{s: s, l: l, log: h.o.Log, store: h.o.Store, hub: h, missed: missed.topics, edgeName: name, edgeRights: rights, prepare: prepare})
}

// dateAfter is how long date waits for further clearings. It usually ends before they are saved.
const dateAfter = saveUrgentAfter / 2

func clearedScope(account string) string { return fmt.Sprintf("%x ", account) }

// Watch records the clearings on subject, and on what the account's mappings make of it.
func (h *Hub) Watch(acc *broker.Account, subject string) {
	scope := clearedScope(acc.Name())
	for _, pattern := range append(acc.MappedPatterns(subject), subject) {
		h.watches.ensure(acc, pattern, func(m *broker.Msg) {
			if len(m.Data) > 0 {
				h.topics.remove(scope, string(m.Subject))
			} else {
				h.AddClearing(acc.Name(), string(m.Subject))
			}
		})
	}
}

// AddClearing records that a topic was cleared.
func (h *Hub) AddClearing(account, subject string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.topics.setBounded(clearedScope(account), subject, crossing{place: uint64(time.Now().Unix())}, maxClearings)
	if h.undated[account] == nil {
		h.undated[account] = map[string]bool{}
		time.AfterFunc(dateAfter, func() { h.date(account) })
	}
	h.undated[account][subject] = true
}

// date records where an account's latest clearings lie among its values. A restore brings back a clearing
// that a later value had ended, and only the places tell which is newer.
func (h *Hub) date(account string) {
	h.mu.Lock()
	subjects := h.undated[account]
	delete(h.undated, account)
	h.mu.Unlock()
	if h.o.Store == nil || h.o.Stopped() {
		return
	}
	last := lastPlace(h.o.Store, account)
	if last == 0 {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for subject := range subjects {
		if !h.undated[account][subject] { // otherwise it was cleared again during the read
			h.topics.setVersion(clearedScope(account), subject, last+1)
		}
	}
}

// supersedes reports whether a topic was cleared after the value that had the given place. In doubt it was.
func (h *Hub) supersedes(acc *broker.Account, subject string, place uint64) bool {
	at, ok := h.topics.get(clearedScope(acc.Name()), subject)
	return ok && (at.version == unverified || place == unknownPlace || place < at.version)
}

// Clearings returns the cleared topics that match one of the subjects.
func (h *Hub) Clearings(account string, subjects []string) []string {
	return slices.Collect(maps.Keys(h.topics.list(clearedScope(account), func(topic string) bool { return guard.Matches(subjects, topic, "") })))
}

// TakeRenewals passes another node's renewals to the watches, which read the values themselves.
func TakeRenewals(acc *broker.Account, subjects []string) {
	for _, subj := range subjects {
		acc.RetainedLate(&wire.Event{Subject: []byte(subj), Header: clearHeader, Data: []byte("not a clearing")})
	}
}
