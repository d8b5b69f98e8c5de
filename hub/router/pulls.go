package router

import (
	"slices"
	"sync"

	"petiole/internal/broker"
)

const (
	// maxReplies is how many reply subjects are remembered for one client and consumer.
	maxReplies = 8
	// maxPullers is the size of one generation of pulls.
	maxPullers = 16 << 10
)

// pulls remembers the recent pull requests that went to other nodes. A leader that dies cannot end
// them, and their clients would wait until they expire.
type pulls struct {
	mu sync.Mutex
	// Reply subjects, in two generations. The older one is dropped when the newer is full.
	newer, older map[puller][]string
}

// puller is a client that pulls from one consumer at one node.
type puller struct {
	node    string
	acc     *broker.Account
	server  string
	client  uint64
	subject string
}

// add remembers a pull request that went to a node.
func (p *pulls) add(node string, acc *broker.Account, m *broker.Msg) {
	key := puller{node, acc, m.Client.Server, m.Client.ID, string(m.Subject)}
	p.mu.Lock()
	defer p.mu.Unlock()
	replies, known := p.newer[key]
	if !known {
		replies = p.older[key]
		delete(p.older, key)
		if p.newer == nil || len(p.newer) >= maxPullers {
			p.newer, p.older = map[puller][]string{}, p.newer
		}
	}
	if !slices.Contains(replies, string(m.Reply)) {
		replies = append(slices.Delete(replies, 0, len(replies)/maxReplies), string(m.Reply))
	}
	p.newer[key] = replies
}

// abort tells the clients that have pulled from a node to pull again.
func (p *pulls) abort(node string) {
	for key, replies := range p.take(node) {
		for _, reply := range replies {
			pullAgain(key.acc, reply)
		}
	}
}

func (p *pulls) take(node string) map[puller][]string {
	p.mu.Lock()
	defer p.mu.Unlock()
	taken := map[puller][]string{}
	for _, generation := range []map[puller][]string{p.older, p.newer} {
		for key, replies := range generation {
			if key.node == node {
				taken[key] = replies
				delete(generation, key)
			}
		}
	}
	return taken
}
