package broker

import (
	"sync/atomic"
	"time"
)

// A request from another cluster has a mapped reply subject: the original one, with a prefix that
// names the requester's cluster and node. Clients see only the original. The requester's interest
// in it may arrive after the response is published. So the broker remembers the mapped subject for
// a while, and substitutes it when the client publishes to the original.

// maxMappedReplies bounds one generation of a client's mapped replies.
const maxMappedReplies = 16 << 10

// mappedReplies holds the mapped reply subjects of the requests that one client got recently, by
// original subject. Each stays for at least replyGrace, unless maxMappedReplies others follow. The
// client's out.mu guards the fields.
type mappedReplies struct {
	some         atomic.Bool // false if both maps are empty; read without the lock
	newer, older map[string]string
	rotated      time.Time
}

func (r *mappedReplies) add(mapped []byte, original int) {
	if r.age(); len(r.newer) >= maxMappedReplies {
		r.newer, r.older = nil, r.newer
	}
	if r.newer == nil {
		r.newer, r.rotated = make(map[string]string), time.Now()
		r.some.Store(true)
	}
	s := string(mapped)
	r.newer[s[len(s)-original:]] = s
}

// age drops the generations that are older than replyGrace.
func (r *mappedReplies) age() {
	switch since := time.Since(r.rotated); {
	case since > 2*replyGrace:
		r.newer, r.older = nil, nil
		r.some.Store(false)
	case since > replyGrace && r.newer != nil:
		r.newer, r.older = nil, r.newer
	}
}

// restore returns the mapped form of a subject, or the subject itself.
func (r *mappedReplies) restore(subj []byte) []byte {
	for _, generation := range [...]map[string]string{r.newer, r.older} {
		if mapped, ok := generation[string(subj)]; ok {
			return bytesOf(mapped)
		}
	}
	return subj
}

// shownReply returns the reply subject of the current message as clients see it.
func (p *Publisher) shownReply() []byte {
	if r, ok := p.acc.srv.parseReply(p.reply); ok {
		return r.subject
	}
	return p.reply
}

// routeReturning routes a message of a client that recently got requests from other clusters. The
// message may be a response, or a request that the client passes on, so it restores the mapped form
// of both subjects. Requests to the server keep their reply subject, because a mapped one would
// stop them from crossing a gateway.
func (c *client) routeReturning(m message) bool {
	r := &c.out.returns
	c.out.mu.Lock()
	r.age()
	subj := r.restore(m.subj)
	if len(m.reply) > 0 && subj[0] != '$' {
		m.reply = r.restore(m.reply)
	}
	c.out.mu.Unlock()
	if len(subj) != len(m.subj) {
		m.to, m.subj = subj, subj
		return c.pub.routeReply(m)
	}
	return c.pub.route(c.pub.cache.Lookup(subj), &m)
}
