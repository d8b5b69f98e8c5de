package broker

import (
	"cmp"
	"errors"
	"slices"
	"strconv"
	"sync/atomic"

	"petiole/internal/base/subject"
	"petiole/internal/nats/wire"
)

// This file holds the subscriptions of MQTT clients, and sends them messages.

// ErrSubscriptionDenied is the error for a subscription that the client's permissions forbid.
var ErrSubscriptionDenied = errors.New("the permissions forbid the subscription")

// ConnSubscription is a subscription of a [Conn]. If its subject begins with a wildcard, it does not
// match subjects that begin with "$", as MQTT requires.
type ConnSubscription struct {
	// Owner is the value that was passed to [Conn.Subscribe].
	Owner any

	sub   clientSub
	conn  *Conn
	id    uint64 // the client's ID
	group string // the queue group's name as permissions see it
	// denied is set while the permissions forbid the subscription. MQTT cannot tell a client that its
	// subscription has ended, so it stays, and gets nothing.
	denied atomic.Bool
}

// MaySubscribe returns an error if the client may not subscribe to subj as a member of group, which
// may be empty.
func (k *Conn) MaySubscribe(subj, group string) error {
	if p := k.c.perms.Load(); p != nil {
		if ok, _ := p.maySubscribe(subj, group); !ok {
			return ErrSubscriptionDenied
		}
	}
	if most := k.c.srv.set.Load().MaxSubTokens; !subject.Valid(subj) || most > 0 && subject.NumTokens(subj) > most {
		return wire.ErrSubject
	}
	return nil
}

// MayReceive reports whether the client may get a stored message on subj as a member of group, which
// may be empty.
func (k *Conn) MayReceive(subj, group string) bool {
	p := k.c.perms.Load()
	if p == nil {
		return true
	}
	ok, filter := p.maySubscribe(subj, group)
	return ok && (!filter || !p.denied(bytesOf(subj), group))
}

// Denies reports whether the permissions withhold a message that has subj as its [Delivery.Original].
func (k *Conn) Denies(subj, group string) bool { return k.c.perms.Load().denied(bytesOf(subj), group) }

// MaxSubscriptions returns the client's limit. 0 is unlimited, and a negative value allows none.
func (k *Conn) MaxSubscriptions() int { return k.c.maxSubs() }

// Subscribe adds a subscription, on the read loop. queue names its queue group in the subject index,
// and group is the name that permissions see. Both are empty for a plain subscription. It gets
// nothing while the permissions forbid it; see [Conn.MaySubscribe]. The caller enforces
// [Conn.MaxSubscriptions], for which subscriptions with the same owner count as one.
func (k *Conn) Subscribe(subj, queue, group string, owner any) (*ConnSubscription, error) {
	c := k.c
	if err := k.MaySubscribe(subj, group); err != nil && (!errors.Is(err, ErrSubscriptionDenied) || !subject.Valid(subj)) {
		return nil, err
	}
	k.lastSID++
	s := &ConnSubscription{Owner: owner, conn: k, id: k.Info().ID, group: group}
	sub := &s.sub
	sub.acc, sub.subject, sub.queue = c.acc, subj, queue
	sub.c, sub.foreign, sub.sid, sub.precision = c, s, strconv.AppendUint(nil, k.lastSID, 10), precisionOf(subj)
	c.mu.Lock()
	c.subs[string(sub.sid)] = sub
	if len(c.subs) > 1 {
		k.several.Store(true)
	}
	c.mu.Unlock()
	c.recheck(sub) // sets sub.filter, and notices permissions that have changed meanwhile
	c.pub.changes++
	sub.enter(sub, false)
	return s, nil
}

// Close ends the subscription, on the read loop.
func (s *ConnSubscription) Close() {
	s.sub.c.pub.changes++
	s.sub.c.unsubscribe(&s.sub, false)
}

// Queue returns the subscription's queue group, or "".
func (s *ConnSubscription) Queue() string { return s.sub.queue }

// Group returns the name of that group in permissions.
func (s *ConnSubscription) Group() string { return s.group }

// Delivery is a message on its way to MQTT clients. It is valid only during [Protocol.Deliver].
type Delivery struct {
	Subject, Reply, Header, Data []byte
	// Memo lets the protocol share work among the receivers of a message, and reuse buffers for the
	// publisher's later messages. The broker does not touch it.
	Memo any
	// First is set for the first receiver of a message, which must renew Memo.
	First bool

	p    *Publisher
	conn *Conn
	subs []*ConnSubscription
}

// gathering is the state that a publisher needs for receivers that take one copy of a message,
// however many of their subscriptions match. It is allocated on first use, so other publishers pay
// only a nil check.
type gathering struct {
	delivery Delivery
	begun    bool                 // the field delivery describes the current message
	one      [1]*ConnSubscription // backing array for a single subscription
	subs     []*ConnSubscription  // the matching subscriptions of connections that may have several
	sets     []setCopy
	// unclaimed is the argument of [Delivery.IfUnclaimed] for the current queue group, or nil.
	unclaimed func()
}

func (p *Publisher) ensureGathering() *gathering {
	if p.gathered == nil {
		p.gathered = new(gathering)
	}
	return p.gathered
}

// deliver offers the message to the client. If other subscriptions of the client may match too, it
// only records the match, and Publisher.deliverGathered sends the message.
func (s *ConnSubscription) deliver(p *Publisher) bool {
	sub := &s.sub
	if sub.closed.Load() || p.to[0] == '$' && sub.subject[0] != '$' || p.skipSlow && sub.congested() {
		return false
	}
	if sub.filter.Load() {
		if perms := sub.c.perms.Load(); s.denied.Load() || perms.denied(p.to, s.group) || perms.denied(p.subj, s.group) {
			if sub.queue != "" {
				p.noteWithheld(sub.queue)
			}
			return false
		}
	}
	g := p.ensureGathering()
	if p.several && sub.queue == "" && s.conn.several.Load() {
		g.subs = append(g.subs, s)
		return true
	}
	g.one[0] = s
	taken := g.offer(p, g.one[:])
	if taken && sub.queue != "" {
		p.noteServed(sub.queue)
	}
	return taken
}

// offer passes the current message of p to the connection that has the subscriptions subs.
func (g *gathering) offer(p *Publisher, subs []*ConnSubscription) bool {
	d, k := &g.delivery, subs[0].conn
	d.First = !g.begun
	if d.First {
		// The subject is the one that routes the message, because a topic must match its filter.
		d.Subject, d.Reply, d.Header, d.Data, d.p, g.begun = p.to, nil, p.hdr, p.data, p, true
		if len(p.reply) > 0 {
			d.Reply = p.shownReply()
		}
	}
	if len(d.Reply) > 0 {
		k.c.out.mu.Lock()
		k.c.expectResponse(p.reply, d.Reply)
		k.c.out.mu.Unlock()
	}
	d.conn, d.subs = k, subs
	return k.proto.Deliver(d, subs)
}

// deliverGathered gives one copy of the current message to each connection and [HandlerSet] that has
// recorded a match.
func (p *Publisher) deliverGathered() {
	g := p.gathered
	if len(g.subs) > 0 {
		slices.SortFunc(g.subs, func(a, b *ConnSubscription) int { return cmp.Compare(a.id, b.id) })
		for rest := g.subs; len(rest) > 0; {
			n := 1
			for n < len(rest) && rest[n].conn == rest[0].conn {
				n++
			}
			g.offer(p, rest[:n])
			rest = rest[n:]
		}
		clear(g.subs)
		g.subs = g.subs[:0]
	}
	if len(g.sets) > 0 {
		p.deliverToSets()
	}
	if g.begun {
		g.delivery, g.one[0], g.begun = Delivery{Memo: g.delivery.Memo}, nil, false
	}
}

// Publication reports whether the message is new. Otherwise a consumer or a direct get has read it from
// a stream, and no session queues it.
func (d *Delivery) Publication() bool { return d.p.isPublication() }

// Original returns the subject under which a consumer's delivery is stored, or "" if that is Subject.
func (d *Delivery) Original() string {
	if string(d.p.subj) == string(d.Subject) {
		return ""
	}
	return string(d.p.subj)
}

// FromPeer reports whether the message has come over a route or a gateway.
func (d *Delivery) FromPeer() bool { return d.p.src.via.fromPeer() }

// Own reports whether the receiving client has published the message.
func (d *Delivery) Own() bool { return d.p.first().client == d.conn.c }

// Choosy reports whether another member of the queue group may take the message instead. A receiver
// for which messages are waiting should then refuse it.
func (d *Delivery) Choosy() bool { return d.p.skipSlow }

// IfUnclaimed is for a member of a queue group that refuses the message. fn is called once if no
// other member takes it. A later call for the same group replaces fn.
func (d *Delivery) IfUnclaimed(fn func()) { d.p.gathered.unclaimed = fn }

// endGroup ends the search for a member of one queue group, and returns taken.
func (p *Publisher) endGroup(group string, taken bool) bool {
	answered := taken
	if g := p.gathered; g != nil && g.unclaimed != nil {
		if !taken {
			g.unclaimed()
		}
		g.unclaimed, answered = nil, true
	}
	if answered {
		p.served(group)
	}
	return taken
}

// HoldBack makes the publisher wait for b after its current batch of messages, if it can wait.
func (d *Delivery) HoldBack(b Backlog) {
	if d.p.root.client != d.conn.c {
		d.p.holdBackForClient(b, len(d.Subject)+len(d.Header)+len(d.Data))
	}
}

// HoldBackForClient is [Delivery.HoldBack] for the handler of a [HandlerSet] that passes m to a client.
func (m *Msg) HoldBackForClient(b Backlog) { m.pub.parent.holdBackForClient(b, m.Size()) }

func (p *Publisher) holdBackForClient(b Backlog, size int) {
	if r := p.root; r.waits() && !r.routesOnly && !p.src.noBackpressure {
		r.HoldBack(b, size)
	}
}

// Send queues head and the message's data for the receiving client, and reports whether it did. The
// publisher flushes the queue. [Options.NoStall] skips no message that is promised: the client is disconnected instead.
func (d *Delivery) Send(head []byte, promised bool) bool {
	p, c := d.p, d.conn.c
	size := len(d.Data)
	share := size >= shareFrom && (p.several || size >= maxTail/2)
	if share && p.bare == nil {
		p.bare = newSlab(size + len(lineEnd))
		p.bare.b = append(append(p.bare.b, d.Data...), lineEnd...) // NATS clients share the buffer, and need the line end
	}
	o, set := &c.out, c.srv.set.Load()
	o.mu.Lock()
	if set.NoStall && !promised && p.client != nil && o.pending > set.MaxPending/4*3 || !c.admits(len(head)+size) {
		o.mu.Unlock()
		return false
	}
	if share {
		copy(o.room(len(head)), head)
		o.push(p.bare, p.bare.b[:size])
		o.pending += int64(size)
	} else {
		b := o.room(len(head) + size)
		copy(b[copy(b, head):], d.Data)
	}
	if p.root.client == c {
		p.root.own = o.pending
	}
	o.msgs++
	o.bytes += uint64(size)
	for _, s := range d.subs {
		s.sub.delivered++
	}
	p.touch(c)
	o.mu.Unlock()
	p.root.outMsgs++
	p.root.outBytes += uint64(size)
	return true
}

// admits reports whether the client's queue takes n more bytes. It disconnects a client whose queue
// is full. The caller holds c.out.mu.
func (c *client) admits(n int) bool {
	o := &c.out
	if !o.closed && !o.takes(n, c.srv.set.Load().MaxPending) {
		o.closed = true
		go c.disconnect(errSlowPending)
	}
	return !o.closed
}

// Send queues a packet for the client. It does not block.
func (k *Conn) Send(packet []byte) { k.send(packet, nil, nil) }

// Accept is [Conn.Send] for the packet that accepts the connection.
func (k *Conn) Accept(packet []byte) { k.send(packet, nil, func() { k.accepted = true }) }

// SendMessage is [Conn.Send] for a packet that consists of head and a message's data.
func (k *Conn) SendMessage(head, data []byte) {
	k.send(head, data, func() {
		k.c.out.msgs++
		k.c.out.bytes += uint64(len(data))
		k.c.acc.outMsgs.Add(1)
		k.c.acc.outBytes.Add(uint64(len(data)))
	})
}

// send queues head and data. If the queue takes them, it calls queued, if set, under the queue's lock.
func (k *Conn) send(head, data []byte, queued func()) {
	o := &k.c.out
	o.mu.Lock()
	if k.c.admits(len(head) + len(data)) {
		b := o.room(len(head) + len(data))
		copy(b[copy(b, head):], data)
		if queued != nil {
			queued()
		}
	}
	flush := !k.batching && !o.flushing
	o.mu.Unlock()
	if flush {
		k.c.flushAsync()
	}
}

// Congested reports whether the client's queue is long.
func (k *Conn) Congested() bool { return k.c.congested() }

// AwaitRoom blocks until the client's queue is short. It reports false if the connection has ended.
// The read loop may call it only inside [Conn.Wait].
func (k *Conn) AwaitRoom() bool {
	return below(&k.c.out, k.c.out.low, k.Context().Done()) && !k.Closing()
}

// ExpectResponse applies allow_responses to the reply subject of a stored message that the client gets.
func (k *Conn) ExpectResponse(reply []byte) {
	if c := k.c; c.perms.Load() != nil && c.perms.Load().mayUseReply(reply) && !isLinkReply(reply) {
		c.out.mu.Lock()
		c.expectResponse(reply, reply)
		c.out.mu.Unlock()
	}
}
