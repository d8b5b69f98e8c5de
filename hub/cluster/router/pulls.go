package router

import (
	"slices"
	"sync"

	"petiole/internal/nats/broker"
)

const (
	// maxReplies is how many reply subjects of pull requests are remembered for each pair of client
	// and consumer.
	maxReplies = 8
	// pullsBudget is the size in bytes at which the map pulls.newer counts as full. Together with
	// pulls.older, up to twice as many bytes of pull requests are remembered.
	pullsBudget = 8 << 20
)

// pulls records the recent pull requests that were forwarded to other nodes or clusters, so that
// this node can end them if the receiver dies. Otherwise their clients would wait until the
// requests expire.
type pulls struct {
	mu sync.Mutex
	// The pull requests are kept in two maps. When newer is full, older is dropped and newer takes
	// its place.
	newer, older map[puller][]pull
	bytes        int // the bytes that have been added to the map newer
}

// puller is a client that pulls from one consumer.
type puller struct {
	acc     *broker.Account
	server  string
	client  uint64
	subject string
}

// hop is the node or the cluster that a pull request went to.
type hop struct{ node, cluster string }

// pull holds the reply subject of a pull request, and the node or cluster that the latest request
// with that reply subject went to.
type pull struct {
	reply string
	to    hop
}

func (k *puller) cost(list []pull) int {
	size := messageCost + len(k.subject)
	for _, p := range list {
		size += len(p.reply)
	}
	return size
}

// add remembers a pull request.
func (p *pulls) add(to hop, acc *broker.Account, m *broker.Msg) {
	key := puller{acc, m.Client.Server, m.Client.ID, string(m.Subject)}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.newer == nil || p.bytes >= pullsBudget {
		p.newer, p.older, p.bytes = map[puller][]pull{}, p.newer, 0
	}
	list, known := p.newer[key]
	if known {
		p.bytes -= key.cost(list)
	} else {
		list = p.older[key]
		delete(p.older, key)
	}
	if i := slices.IndexFunc(list, func(old pull) bool { return old.reply == string(m.Reply) }); i >= 0 {
		list[i].to = to
	} else {
		list = append(slices.Delete(list, 0, len(list)/maxReplies), pull{string(m.Reply), to})
	}
	p.newer[key] = list
	p.bytes += key.cost(list)
}

// abort sends a "Leadership Change" status to the clients whose pulls went to a node or cluster
// that is gone, so that they pull again.
func (p *pulls) abort(to hop) {
	for acc, replies := range p.take(to) {
		for _, reply := range replies {
			pullAgain(acc, reply)
		}
	}
}

func (p *pulls) take(to hop) map[*broker.Account][]string {
	p.mu.Lock()
	defer p.mu.Unlock()
	taken := map[*broker.Account][]string{}
	for _, generation := range []map[puller][]pull{p.older, p.newer} {
		for key, list := range generation {
			for i := range list {
				if list[i].to == to {
					list[i].to = hop{}
					taken[key.acc] = append(taken[key.acc], list[i].reply)
				}
			}
		}
	}
	return taken
}
