package broker

import (
	"sync/atomic"
	"time"
)

// A request from another cluster has a mapped reply subject: the original one, with a prefix that
// names the requester's cluster and node. Clients see only the original. The requester's interest
// in it may arrive after the response is published. So the broker remembers the mapped subject for
// a while, and substitutes it when the client publishes to the original.

// maxMappedReplies limits the size of each of the two maps in mappedReplies.
const maxMappedReplies = 16 << 10

// mappedReplies remembers, for the requests from other clusters that one client got recently, the
// reply subject with its [ReplyPrefix]. The key is the original reply subject, which the client
// sees. Each entry stays for at least replyGrace, unless maxMappedReplies newer ones displace it.
// The client's out.mu guards the fields.
type mappedReplies struct {
	some         atomic.Bool // false if both maps are empty; read without the lock
	newer, older map[string]string
	rotated      time.Time
}

func (r *mappedReplies) add(mapped []byte, original int) {
	r.age()
	if len(r.newer) >= maxMappedReplies {
		r.newer, r.older = nil, r.newer
	}
	if r.newer == nil {
		r.newer, r.rotated = make(map[string]string), time.Now()
		r.some.Store(true)
	}
	s := string(mapped)
	r.newer[s[len(s)-original:]] = s
}

// age drops old reply subjects. It does not remove them one by one, but discards a whole map once
// all its entries are older than replyGrace.
func (r *mappedReplies) age() {
	switch since := time.Since(r.rotated); {
	case since > 2*replyGrace:
		r.newer, r.older = nil, nil
		r.some.Store(false)
	case since > replyGrace && r.newer != nil:
		r.newer, r.older = nil, r.newer
	}
}

// restore returns subj with the [ReplyPrefix] that it had when its request arrived from another
// cluster. It returns subj itself if it is not such a reply subject.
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

// routeReturning routes a message from a client that recently got requests from other clusters. The
// client saw their reply subjects without the [ReplyPrefix]. It may be responding, or passing a
// request on, so the prefix is restored on both the subject and the reply subject. Requests to the
// server keep their reply subject, because the prefix would stop them from crossing a gateway.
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

// copyToRequester is [client.routeReturning] for a message with a confirmation, which the caller routes next.
// If subj is the reply subject of a recent request from another cluster, that cluster gets the message.
func (c *client) copyToRequester(subj []byte) {
	c.out.mu.Lock()
	c.out.returns.age()
	mapped := c.out.returns.restore(subj)
	c.out.mu.Unlock()
	if r, ok := c.srv.parseReply(mapped); ok && len(mapped) != len(subj) {
		if g := c.srv.gatewayOf(r); g != nil {
			c.pub.copyFor(g).node = r.node
		}
	}
}

// ShownReply returns m.Reply as clients see it, without the [ReplyPrefix] of another cluster.
func (m *Msg) ShownReply() []byte { return m.pub.parent.shownReply() }
