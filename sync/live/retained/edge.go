package retained

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/nats/broker"
	"petiole/sync/live/traffic"
	"petiole/sync/session"
)

// Edge remembers which values have crossed an edge's link.
type Edge struct {
	store   Store
	log     *slog.Logger
	known   *knownTopics
	watches watches
	mapped  watches // see mappedScope
}

// NewEdge reads what the last run has saved. store is nil unless the edge serves MQTT, and meta may be nil.
func NewEdge(store Store, meta traffic.Meta, log *slog.Logger) *Edge {
	e := &Edge{store: store, log: log, known: newKnownTopics(meta, retainedBucket, "")}
	if err := e.known.load(); err != nil {
		log.Warn("the list of retained topics that have crossed the link is damaged, so earlier clearings may not cross", "err", err)
	}
	return e
}

// Missed returns the values that the hub is owed.
func (e *Edge) Missed() *Missed { return &Missed{e.known} }

// Save writes all changes.
func (e *Edge) Save() error { return e.known.save(true) }

// Attach registers a Sync with the session of a new connection. It returns nil if the edge has no store.
func (e *Edge) Attach(s *session.Session, l Link) *Sync {
	return attach(&Sync{s: s, l: l, log: e.log, store: e.store, edge: e, known: e.known, missed: e.known})
}

// A receiver that lacks the sender's value has lost it, or one of its own clients has changed the topic. Only
// the first is to be repaired. So a receiver watches its clients, also while the link is down.

// watches holds one watch for each account and subject, until the program ends.
type watches struct{ started sync.Map }

func (w *watches) ensure(acc *broker.Account, subject string, fn func(m *broker.Msg)) {
	if _, again := w.started.LoadOrStore([2]string{acc.Name(), subject}, true); !again {
		_, _ = acc.WatchRetained(subject, fn) // the entry is valid
	}
}

// scopeOf returns the scope of an entry in [knownTopics]. It names no hub, because all nodes and all starts of
// a hub share the retained messages. The digests find what a restored or different hub lacks.
func scopeOf(account, hubAccount string, e *traffic.Entry) string {
	sum := sha256.Sum256([]byte(hubAccount + "\n" + e.Prefix))
	direction := "down"
	if e.IsUp() {
		direction = "up"
	}
	return fmt.Sprintf("%s:%x:%x ", direction, account, sum[:6])
}

// accountOf returns the edge's account for a scope whose values come down.
func accountOf(scope string) (account string, ok bool) {
	rest, down := strings.CutPrefix(scope, "down:")
	encoded, _, _ := strings.Cut(rest, ":")
	name, err := hex.DecodeString(encoded)
	return string(name), down && err == nil
}

// Watch watches the entries in the accounts to which values have come down before.
func (e *Edge) Watch(b *broker.Server, entries []plan.Live) {
	var accounts []string
	e.known.mu.Lock()
	for scope := range e.known.scopes {
		if account, ok := accountOf(scope); ok {
			accounts = append(accounts, account)
		}
	}
	e.known.mu.Unlock()
	for _, account := range accounts {
		for _, live := range entries {
			e.watchLocal(b.Account().Named(account), live)
		}
	}
}

// mappedScope has the cleared topics among those to which an edge's mappings move what comes down. A mapping
// cannot be reversed, so the watch cannot mark the crossing itself. A topic's place is the time of its clearing.
func mappedScope(account string) string { return fmt.Sprintf("mapped:%x ", account) }

// watchLocal keeps [crossing.overridden] and mappedScope current for the topics of an entry.
func (e *Edge) watchLocal(acc *broker.Account, live plan.Live) {
	if live.IsUp() || live.NoRetain || e.store == nil {
		return
	}
	k, scopes := e.known, fmt.Sprintf("down:%x:", acc.Name())
	for _, pattern := range acc.MappedPatterns(live.Subject()) {
		scope := mappedScope(acc.Name())
		e.mapped.ensure(acc, pattern, func(m *broker.Msg) {
			if len(m.Data) > 0 {
				k.forget(scope, string(m.Subject))
			} else {
				k.setBounded(scope, string(m.Subject), crossing{place: uint64(time.Now().Unix())}, maxClearings)
			}
		})
	}
	e.watches.ensure(acc, live.Subject(), func(m *broker.Msg) {
		hash := hashOf(&mqttsession.Message{Header: m.Header, Data: m.Data})
		k.mu.Lock()
		defer k.mu.Unlock()
		for scope, topics := range k.scopes {
			if c, ok := topics[string(m.Subject)]; ok && strings.HasPrefix(scope, scopes) && c.overridden != (c.hash != hash) {
				c.overridden, c.held = !c.overridden, false
				topics[string(m.Subject)] = c
				k.touch(scope, string(m.Subject), true)
				k.saveSoon()
			}
		}
	})
}
