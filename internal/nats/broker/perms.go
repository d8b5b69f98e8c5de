package broker

import (
	"time"

	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/access/mosquitto"
)

// perms holds one client's permissions and the state that they need.
type perms struct {
	pub, sub  SubjectPermission
	responses *ResponsePermission
	topics    *mosquitto.Rights

	// replies holds the reply subjects that the client may publish to, each with the number of
	// responses and the time left. It is guarded by the client's out.mu.
	replies map[string]response
	pruned  time.Time // when expired replies were last removed
}

type response struct {
	left    int // responses still allowed; negative: unlimited
	expires time.Time
}

// maxReplies bounds the reply subjects remembered for one client. Expired ones are removed at most
// once per pruneEvery, so that unanswered requests do not make each new request expensive.
const (
	maxReplies = 64 << 10
	pruneEvery = time.Second
)

func newPerms(p *Permissions) *perms {
	if p == nil {
		return nil
	}
	return &perms{pub: p.Publish, sub: p.Subscribe, responses: p.Responses, topics: p.Topics}
}

func (p *perms) mayPublish(subj []byte) bool {
	if p == nil {
		return true
	}
	// With a response permission and an empty allow list, only responses are permitted.
	return (len(p.pub.Allow) > 0 || p.responses == nil) && (p.pub.Permits(subj, "") || p.pub.PermitsLinkAck(subj)) &&
		p.pub.PermitsOriginal(subj, "") && (p.topics == nil || p.topics.MayPublish(subj))
}

// withoutTopics returns the permissions to publish, without those of an access control list. p may be nil.
func (p *perms) withoutTopics() *perms {
	if p == nil || p.topics == nil {
		return p
	}
	return &perms{pub: p.pub, responses: p.responses}
}

// mayWriteTopic applies the access control list of MQTT. That names topics as the client writes them, before
// any mapping, and limits responses too.
func (c *client) mayWriteTopic(subj []byte) bool {
	p := c.perms.Load()
	return p == nil || p.topics == nil || p.topics.MayPublish(c.srv.originalReply(subj))
}

// maySubscribe reports in ok whether the subscription is permitted. filter is true if some matching
// subjects are denied, so each delivery must be checked.
func (p *perms) maySubscribe(subj, queue string) (ok, filter bool) {
	ok, filter = p.sub.PermitsSubscription(subj, queue)
	if !guard.HasPrefix(subj, guard.LinkPrefix) {
		return ok, filter || p.topics != nil
	}
	if guard.MadeByLink(subj) { // the original reply subject decides, but a denial of the whole subject holds too
		inner, _ := p.sub.PermitsSubscription(guard.Inner(subj), queue)
		ok = inner && !guard.Covers(p.sub.Deny, subj, queue)
	}
	return ok, true
}

// denied reports whether a message on subj must be withheld from the client, although a
// subscription matches.
func (p *perms) denied(subj []byte, queue string) bool {
	if p == nil {
		return false
	}
	if guard.Matches(p.sub.Deny, subj, queue) || !p.sub.PermitsOriginal(subj, queue) {
		return true
	}
	if guard.MadeByLink(subj) {
		subj = guard.Inner(subj)
		if !p.sub.Permits(subj, queue) {
			return true
		}
	}
	return p.topics != nil && !p.topics.MayReceive(subj)
}

// withholds is denied for the current message of pub. A consumer's delivery shows another subject than
// it is routed by. The latter counts only if it has crossed a link.
func (p *perms) withholds(pub *Publisher, queue string) bool {
	return p.denied(pub.subj, queue) || guard.MadeByLink(pub.to) && p.denied(pub.to, queue)
}

// expect permits the client to respond to the reply subject of a message that it is receiving. The
// caller holds the client's out.mu.
func (p *perms) expect(reply []byte) {
	now := time.Now()
	if len(p.replies) >= maxReplies/16 && now.Sub(p.pruned) > pruneEvery {
		p.pruned = now
		for k, r := range p.replies {
			if !r.expires.IsZero() && now.After(r.expires) {
				delete(p.replies, k)
			}
		}
	}
	if len(p.replies) >= maxReplies {
		for k := range p.replies { // evict an arbitrary entry
			delete(p.replies, k)
			break
		}
	}
	r := response{left: p.responses.Max}
	if r.left == 0 {
		r.left = 1
	}
	switch d := p.responses.Expires; {
	case d == 0:
		r.expires = now.Add(2 * time.Minute)
	case d > 0:
		r.expires = now.Add(d)
	}
	if p.replies == nil {
		p.replies = make(map[string]response)
	}
	p.replies[string(reply)] = r
}

// mayRespond reports whether subj is a reply subject that the client may still publish to. If so,
// it counts this response against the number allowed.
func (c *client) mayRespond(subj []byte) bool {
	if p := c.perms.Load(); p == nil || p.responses == nil {
		return false
	}
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	p := c.perms.Load() // load perms under out.mu, because a reload replaces it only while holding that lock
	if p == nil {
		return false
	}
	r, ok := p.replies[string(subj)]
	if !ok {
		return false
	}
	if !r.expires.IsZero() && time.Now().After(r.expires) {
		delete(p.replies, string(subj))
		return false
	}
	if r.left > 0 {
		r.left--
		if r.left == 0 {
			delete(p.replies, string(subj))
		} else {
			p.replies[string(subj)] = r
		}
	}
	return true
}
