package mesh

import (
	"strings"
	"sync"

	"petiole/internal/broker"
)

// Interest is what the clients and handlers of this node subscribe to. It is there before
// the broker, whose subscriptions it hears of ([broker.Options.Interest]), and tells the
// other nodes.
type Interest struct {
	mu    sync.Mutex
	count map[subject]int
	told  []*node
}

// NewInterest returns an Interest that knows of nothing.
func NewInterest() *Interest { return &Interest{count: make(map[subject]int)} }

// Change takes in that a subscription has come or gone. Messages that are published
// after it returns leave after the nodes have been told.
func (i *Interest) Change(c broker.InterestChange) {
	s := subject{c.Account, c.Subject, c.Queue}
	i.mu.Lock()
	defer i.mu.Unlock()
	before := i.count[s]
	now := before + c.Delta
	if now == 0 {
		delete(i.count, s)
	} else {
		if before == 0 { // the strings are those of whoever came, who may hold much more
			s = subject{strings.Clone(s.account), strings.Clone(s.subject), strings.Clone(s.queue)}
		}
		i.count[s] = now
	}
	if a, b := weight(s, before), weight(s, now); a != b {
		for _, n := range i.told {
			n.lanes[laneMessages].out.add(func(dst []byte) []byte { return appendInterest(dst, s, b) })
		}
	}
}

// weight is how many subscriptions others count.
func weight(s subject, n int) int {
	if s.queue == "" {
		return min(n, 1)
	}
	return min(n, maxMembers)
}

// tell tells a node everything, and all changes from then on.
func (i *Interest) tell(n *node) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if n.ended.Load() { // forget has been called
		return
	}
	n.told = n.lanes[laneMessages].out.add(func(dst []byte) []byte {
		for s, count := range i.count {
			dst = appendInterest(dst, s, weight(s, count))
		}
		return endFrame(beginFrame(dst, typeSettled), len(dst))
	})
	i.told = append(i.told, n)
}

// forget tells a node nothing more.
func (i *Interest) forget(n *node) {
	i.mu.Lock()
	defer i.mu.Unlock()
	for k, o := range i.told {
		if o == n {
			i.told = append(i.told[:k:k], i.told[k+1:]...)
			return
		}
	}
}
