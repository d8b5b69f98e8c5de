package node

import (
	"slices"
	"sync"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/unstored"
	"petiole/internal/jetstream/api"
	"petiole/internal/mqtt"
)

// An acknowledged MQTT message without a stream is local traffic, unless it was probably meant for a stream.

const (
	// typosLast is how long a judgement of a subject holds. Then streams or plans may have changed.
	typosLast = 5 * time.Second
	maxTypos  = 1 << 14 // limits the judgements that are kept
)

// typos caches the judgements. The zero value is empty.
type typos struct {
	mu        sync.Mutex
	began     time.Time
	intakes   map[string][]subject.Set // by account
	bySubject map[unstored.Key]typo
}

// typo says which stream a subject resembles.
type typo struct{ stream, expected bool }

// noteUnstored is [mqtt.Options.Unstored].
func (n *Node) noteUnstored(e unstored.Entry, saved func()) (wait bool) {
	if e.Cause == unstored.NoStream && e.Acknowledged {
		if s := n.typoOf(e.Key); s.stream || s.expected && e.Unheard {
			e.Cause = unstored.Mistyped
			n.journal.loseMQTT(mqtt.Drop(e.Cause))
		}
	}
	return n.unstored.add(e, saved)
}

func (n *Node) typoOf(k unstored.Key) typo {
	c := &n.typos
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.began) >= typosLast || len(c.bySubject) >= maxTypos {
		c.began, c.intakes, c.bySubject = time.Now(), map[string][]subject.Set{}, map[unstored.Key]typo{}
	}
	if s, judged := c.bySubject[k]; judged {
		return s
	}
	if c.intakes[k.Account] == nil {
		c.intakes[k.Account] = n.intakes(k.Account)
	}
	s := typo{
		stream:   slices.ContainsFunc(c.intakes[k.Account], func(in subject.Set) bool { return unstored.NearlyIn(in, k.Subject) }),
		expected: n.hooks.Expects != nil && n.hooks.Expects(k.Account, k.Subject),
	}
	c.bySubject[k] = s
	return s
}

// intakes returns the subjects of each of an account's streams, on all nodes of a cluster. It is never nil.
func (n *Node) intakes(account string) []subject.Set {
	var configs []*api.StreamConfig
	for _, s := range n.Engine.StreamsOf(account) {
		configs = append(configs, s.SharedConfig())
	}
	if n.cluster != nil {
		configs = append(configs, n.cluster.Configs(account)...)
	}
	sets := []subject.Set{}
	for _, cfg := range configs {
		if !cfg.IsMQTT() {
			sets = append(sets, cfg.Intake())
		}
	}
	return sets
}
