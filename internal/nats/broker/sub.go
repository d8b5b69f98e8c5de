package broker

import (
	"bytes"
	"strconv"
	"sync/atomic"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/wire"
)

// systemGroup is the queue group of nats-server's own subscriptions; clients
// must not join it.
const systemGroup = "_sys_"

// clientSub is one SUB of a client.
type clientSub struct {
	place
	c       *client
	sid     []byte
	filter  atomic.Bool // some matching subjects are denied, so each delivery must be checked
	indexed bool        // it is in the index, whose lock guards this field
	names   atomic.Pointer[inboxName]
	foreign *ConnSubscription // set if the client speaks MQTT

	// Guarded by the client's out.mu.
	delivered int
	max       int // the subscription ends after this many messages; 0 means no limit
}

// group returns the name of the subscription's queue group as permissions see it.
func (s *clientSub) group() string {
	if s.foreign != nil {
		return s.foreign.group
	}
	return s.queue
}

func (c *client) onSub(ev *wire.Event) {
	sub := &clientSub{
		acc: c.acc, subject: string(ev.Subject), queue: string(ev.Queue),
		c: c, sid: bytes.Clone(ev.SID),
	}
	sub.precision = precisionOf(sub.subject)
	perms := c.perms.Load()
	if reserved := sub.queue == systemGroup || !guard.Classify(sub.subject).Subscribable(); perms != nil || reserved {
		ok, filter := false, false
		if !reserved {
			ok, filter = perms.maySubscribe(sub.subject, sub.queue)
		}
		if !ok {
			text := "Permissions Violation for Subscription to " + strconv.Quote(sub.subject)
			if sub.queue != "" {
				text += " using queue " + strconv.Quote(sub.queue)
			}
			c.deniedSubs.add(sub.subject)
			c.violation(text)
			return
		}
		sub.filter.Store(filter)
	}
	c.deniedSubs.remove(sub.subject)
	if m := c.srv.set.Load().MaxSubTokens; m > 0 && subject.NumTokens(sub.subject) > m {
		c.violation("Permissions Violation for Subscription to " + strconv.Quote(sub.subject) + ", too many tokens")
		return
	}
	c.mu.Lock()
	if _, dup := c.subs[string(ev.SID)]; dup {
		c.mu.Unlock()
		c.ok() // as in nats-server, a duplicate sid is ignored
		return
	}
	if !subject.Valid(sub.subject) {
		c.mu.Unlock()
		c.sendErrSoon(wire.ErrSubject.Error())
		return
	}
	if m := c.maxSubs(); m != 0 && len(c.subs) >= m {
		c.mu.Unlock()
		c.sendErrSoon(wire.ErrMaxSubs.Error())
		return
	}
	c.subs[string(sub.sid)] = sub
	c.mu.Unlock()
	if c.perms.Load() != perms {
		c.recheck(sub) // the permissions changed meanwhile, and that change may not have checked this new subscription
	} else if sub.filter.Load() {
		sub.updateAccess()
	}
	sub.enter(sub, false)
	c.ok()
}

func (c *client) onUnsub(ev *wire.Event) {
	c.mu.Lock()
	sub := c.subs[string(ev.SID)]
	c.mu.Unlock()
	if sub != nil {
		end := ev.Max == 0
		if !end {
			c.out.mu.Lock()
			sub.max = ev.Max
			end = sub.delivered >= ev.Max
			c.out.mu.Unlock()
		}
		if end {
			c.unsubscribe(sub, false)
		}
	}
	c.ok()
}

// unsubscribe removes sub, which then gets no more messages. It may be called from any goroutine,
// and more than once. With async, the callbacks of [Account.WatchListeners] run on another
// goroutine.
func (c *client) unsubscribe(sub *clientSub, async bool) {
	if sub.closed.Swap(true) {
		return
	}
	// A publisher checks the subscription's closed flag under out.mu, and protocol lines are queued
	// under the same lock. So the client gets no message for this subscription after the response
	// to its UNSUB.
	c.mu.Lock()
	if c.subs[string(sub.sid)] == sub {
		delete(c.subs, string(sub.sid))
	}
	c.mu.Unlock()
	sub.leave(sub, async)
	sub.removeNames()
}
