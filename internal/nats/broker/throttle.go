package broker

import (
	"context"
	"time"

	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/access/secret"
	"petiole/internal/nats/broker/sender"
	"petiole/internal/nats/wire"
)

// This file applies [Options.PublishLimits]. A client beyond its limit waits in its read loop. That counts
// as parsing, so no keep-alive of the server runs out.

// limit identifies the client's bucket.
func (s *sending) limit() sender.Limit {
	l := sender.Limit{Account: s.info.Account, User: s.info.admittedUser()}
	l.Rate = s.set.PublishLimits.Of(l.User)
	if s.info.verifiedUser() == "" {
		l.IP = s.info.IP
	}
	return l
}

// bucket returns the bucket of a limited client.
func (c *client) bucket() *sender.Bucket {
	s := &c.sending
	if s.bucket == nil {
		bucket, release := c.srv.senders.Bucket(s.limit())
		s.bucket, s.releases = bucket, append(s.releases, release)
	}
	return s.bucket
}

func costOf(m *wire.Event) int { return len(m.Subject) + len(m.Header) + len(m.Data) + sender.Overhead }

// spend charges a limited client for m. If it reports false, the client must pause instead.
func (c *client) spend(m *wire.Event) bool {
	class := guard.Classify(c.srv.originalReply(m.Subject))
	return class == guard.Ack || class == guard.FlowControl || c.bucket().Take(costOf(m))
}

// maxPaused returns how many connections may wait for one bucket. A paused read loop does not notice that
// its client has left, so a flooder that keeps reconnecting would use up the server's connections.
func maxPaused(set *settings) int { return min(max(set.MaxConn/2, 1), 1024) }

// pause waits until the client has paid cost. It reports false if the connection is closing. The caller
// has flushed and counted the earlier messages.
func (c *client) pause(cost int) bool {
	for s := &c.sending; cost > 0 && s.limited && !c.closing.Load(); c.refresh() {
		if c.bucket().Waiting() >= maxPaused(s.set) {
			c.log.Warn("too many connections wait for one publish limit; correct the device, or raise its limit", "user", secret.Mask(s.info.User), "addr", c.addr())
			c.fail(wire.ErrMaxConn)
			break
		}
		cost = c.awaitTokens(cost)
	}
	return !c.closing.Load()
}

// awaitTokens returns what is left of cost, which is 0 unless a close or a reload has ended the wait.
func (c *client) awaitTokens(cost int) int {
	ctx, wake := context.WithCancel(c.context())
	defer wake()
	defer context.AfterFunc(c.sending.set.inForce, wake)()
	c.noteActivity()
	c.usage().AddPaused(c.readAt, 1)
	cost = c.bucket().Await(ctx, c.sending.info.clientName(), cost)
	c.noteActivity()
	c.usage().AddPaused(c.readAt, -1)
	return cost
}

// Spend charges the client for a publication of size bytes, on the read loop. If it reports false, call [Conn.Pause].
func (k *Conn) Spend(size int) bool {
	return !k.c.sending.limited || k.c.bucket().Take(size+sender.Overhead)
}

// Pause waits until the client may publish size bytes. It reports false if the connection is closing.
func (k *Conn) Pause(size int) (ok bool) {
	k.countIn()
	k.Wait(func() { ok = k.c.pause(size + sender.Overhead) })
	return ok
}

// Throttled returns the limits that have kept pausing their senders for at least d.
func (s *Server) Throttled(d time.Duration) []sender.Throttled {
	return s.senders.Throttled(&s.set.Load().PublishLimits, d)
}
