package live

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"petiole/internal/access/guard"
	"petiole/internal/broker"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/mqttsession"
)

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
func scopeOf(account, hubAccount string, e *entry) string {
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

// watchKnown watches the entries in the accounts to which values have come down before.
func (e *Edge) watchKnown(entries []plan.Live) {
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
			e.watchLocal(e.o.Broker.Account().Named(account), live)
		}
	}
}

// mappedScope has the cleared topics among those to which an edge's mappings move what comes down. A mapping
// cannot be reversed, so the watch cannot mark the crossing itself. A topic's place is the time of its clearing.
func mappedScope(account string) string { return fmt.Sprintf("mapped:%x ", account) }

// watchLocal keeps [crossing.overridden] and mappedScope current for the topics of an entry.
func (e *Edge) watchLocal(acc *broker.Account, live plan.Live) {
	if live.IsUp() || live.NoRetain || e.o.Retained == nil {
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
				c.overridden = !c.overridden
				topics[string(m.Subject)] = c
				k.touch(scope, string(m.Subject), true)
				k.saveSoon()
			}
		}
	})
}

// maxClearings limits the topics of an account in [clearings] and in mappedScope.
const maxClearings = 1 << 16

// clearings has the topics of upward entries that were cleared at a hub. A replaced value needs no record,
// because its place shows that it is newer.
type clearings struct {
	watches watches
	// topics has a scope for each account. A topic's place is the time of its clearing. Its version is the
	// first place of the values that are newer than the clearing, or unverified.
	topics *knownTopics
	hub    *Hub

	mu      sync.Mutex                 // taken before that of topics
	undated map[string]map[string]bool // by account, the topics that wait for [clearings.date]
}

// dateAfter is how long date waits for further clearings. It usually ends before they are saved.
const dateAfter = saveUrgentAfter / 2

func clearedScope(account string) string { return fmt.Sprintf("%x ", account) }

// watch records the clearings on subject, and on what the account's mappings make of it.
func (c *clearings) watch(acc *broker.Account, subject string) {
	scope := clearedScope(acc.Name())
	for _, pattern := range append(acc.MappedPatterns(subject), subject) {
		c.watches.ensure(acc, pattern, func(m *broker.Msg) {
			if len(m.Data) > 0 {
				c.topics.remove(scope, string(m.Subject))
			} else {
				c.add(acc.Name(), string(m.Subject))
			}
		})
	}
}

func (c *clearings) add(account, subject string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.topics.setBounded(clearedScope(account), subject, crossing{place: uint64(time.Now().Unix())}, maxClearings)
	if c.undated[account] == nil {
		c.undated[account] = map[string]bool{}
		time.AfterFunc(dateAfter, func() { c.date(account) })
	}
	c.undated[account][subject] = true
}

// date records where an account's latest clearings lie among its values. A restore brings back a clearing
// that a later value had ended, and only the places tell which is newer.
func (c *clearings) date(account string) {
	c.mu.Lock()
	subjects := c.undated[account]
	delete(c.undated, account)
	c.mu.Unlock()
	if c.hub.o.Retained == nil || c.hub.stopped.Load() {
		return
	}
	last := lastPlace(c.hub.o.Retained, account)
	if last == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for subject := range subjects {
		if !c.undated[account][subject] { // otherwise it was cleared again during the read
			c.topics.setVersion(clearedScope(account), subject, last+1)
		}
	}
}

// supersedes reports whether a topic was cleared after the value that had the given place. In doubt it was.
func (c *clearings) supersedes(acc *broker.Account, subject string, place uint64) bool {
	at, ok := c.topics.get(clearedScope(acc.Name()), subject)
	return ok && (at.version == unverified || place == unknownPlace || place < at.version)
}

// list returns the cleared topics that match one of the subjects.
func (c *clearings) list(account string, subjects []string) []string {
	return slices.Collect(maps.Keys(c.topics.list(clearedScope(account), func(topic string) bool { return guard.Matches(subjects, topic, "") })))
}
