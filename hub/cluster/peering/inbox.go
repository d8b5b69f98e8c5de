package peering

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"petiole/internal/nats/broker"
)

// Traffic counts the messages and bytes that a connection has carried in one direction.
type Traffic struct{ Msgs, Bytes atomic.Uint64 }

func (t *Traffic) add(header, data []byte) {
	t.Msgs.Add(1)
	t.Bytes.Add(uint64(len(header) + len(data)))
}

// StreamOf returns the name of the stream that a message for internal handlers concerns, or "". The
// result may share memory with the message.
type StreamOf func(*broker.Msg) string

// Name returns f(m), or "" if f is nil.
func (f StreamOf) Name(m *broker.Msg) string {
	if f == nil {
		return ""
	}
	return f(m)
}

// InboxOptions configure an Inbox.
type InboxOptions struct {
	// Account returns the account with that name. If it returns nil, the messages for that account
	// are dropped.
	Account func(name string) *broker.Account
	// Deliver publishes a received message to the local broker. It may be called concurrently.
	Deliver  func(Type, *broker.Publisher, *broker.Forwarded)
	StreamOf StreamOf
	// MaxPending is the sender's [SenderOptions.MaxPending]. The inbox's queues together hold up to
	// twice that many bytes.
	MaxPending int
	// Deadline returns the write deadline.
	Deadline func() time.Duration
	// Gateway means that the sender is in another cluster. Its messages then wait if they must go
	// on over a full route; see [detour]. That cannot deadlock, because the goroutine that reads a
	// route never waits for a peer.
	Gateway bool
	// Feedback is the outbox for flow-control frames to the [Sender]. If it is nil, the inbox drops
	// the messages that a stream cannot keep up with.
	Feedback *Outbox
	// Overflow is called when the inbox first drops a message that a stream cannot keep up with.
	Overflow func(account, stream string)
	// Origins lets a request wait until the subscription for its reply subject has reached this
	// node. It is nil for a gateway, because replies cross a gateway without a subscription.
	Origins Origins
}

// Origins gives access to the nodes on which requests were published (their origins). That is
// needed because a request that travels through a third node can arrive before the subscription to
// its reply subject. The origin "" stands for any node.
type Origins interface {
	// Listens reports whether a reply that is published now would reach the node that the request
	// came from. It also returns true if waiting would not help.
	Listens(origin string, p *broker.Publisher, reply []byte) bool
	// Sync waits until this node has received all subscriptions that the given node has announced
	// so far.
	Sync(origin string)
}

// Inbox passes the messages that arrive on one connection to the broker. Subscribers get them at
// once. A stream may block, so each stream has a queue, which keeps the publishes and the messages
// for its internal handlers in order. Only the goroutine that reads the connection may use an
// Inbox.
type Inbox struct {
	Traffic
	Dropped atomic.Uint64

	o       InboxOptions
	dec     *decoder
	queues  *queues
	readers readers
	claims  []string

	progress progress
}

// NewInbox returns an inbox. When ctx ends, the inbox discards its queued messages, because
// otherwise they could be delivered out of order with the next connection's messages.
func NewInbox(ctx context.Context, o InboxOptions) *Inbox {
	in := &Inbox{o: o, dec: newDecoder(o.Account, nil), queues: newQueues(ctx, o), readers: readers{ctx: ctx, o: o, slow: map[queueKey]bool{}}}
	in.progress.to = o.Feedback
	if o.Gateway {
		in.dec.pace = func(p *broker.Publisher) { p.PaceByRoutes(ctx.Done()) }
	}
	return in
}

// Message handles a frame of TypeMessage or TypeEntering.
func (in *Inbox) Message(t Type, content []byte) error {
	defer in.dec.forget()
	m, r, err := in.dec.message(content)
	if err != nil {
		return err
	}
	in.count(m.Header, m.Data, r != nil && in.deliver(t, r, m))
	return nil
}

// deliver delivers or queues a message, and reports false if it is dropped.
func (in *Inbox) deliver(t Type, r *relay, m *broker.Forwarded) bool {
	if !m.Asked {
		in.readers.sample(r, m)
	}
	early := m.Moves > 0 && in.queues.early("", r, m.Reply)
	switch {
	case slices.ContainsFunc(m.Groups, broker.IsLeaderGroup):
		return in.split(t, r, m, early)
	case early:
		return in.add(entry{stream: queueKey{account: m.Account}, typ: t, size: len(m.Data), early: true}, func(dst []byte) []byte {
			return appendForwarded(dst, m)
		})
	}
	return in.publish(t, r, m)
}

// split delivers a message to its ordinary subscribers at once, and queues a copy of it for each
// stream that wants it. A copy is routed only when it leaves the queue, so it reaches the stream's
// leader even if that has moved meanwhile.
func (in *Inbox) split(t Type, r *relay, m *broker.Forwarded, early bool) (carried bool) {
	in.claims = r.AppendLeaderGroups(in.claims[:0], m)
	queued, foreign := *m, m.Foreign()
	queued.Node, queued.Moves = nil, max(m.Moves, 1) // restrict the queued copy to the stream, because other subscribers have already got the message
	m.Groups, m.Sole = slices.DeleteFunc(m.Groups, broker.IsLeaderGroup), m.Sole && len(in.claims) == 0
	m.Partial = len(in.claims) > 0
	carried = in.publish(t, r, m)
	queued.Note = m.Note
	for i, claim := range in.claims {
		queued.Groups = in.claims[i : i+1 : i+1]
		if foreign {
			queued.MarkForeign()
		}
		e := entry{stream: queueKey{m.Account, broker.LeaderKey(claim)}, typ: t, size: len(m.Data), paced: len(m.To) > 0, early: early}
		if in.o.Gateway {
			e.subject = r.LeaderSubject(m, claim)
		}
		carried = in.add(e, func(dst []byte) []byte {
			return appendForwarded(dst, &queued)
		}) && carried
	}
	return carried
}

// Directed handles a frame of TypeDirected.
func (in *Inbox) Directed(content []byte) error {
	defer in.dec.forget()
	m, r, err := in.dec.directed(content)
	if err != nil {
		return err
	}
	if r == nil {
		in.count(m.Header, m.Data, false)
		return nil
	}
	r.GrantGrace(m.Reply)
	e := entry{stream: queueKey{r.account, in.o.StreamOf.Name(m)}, typ: TypeDirected, size: len(content)}
	e.early = m.Client != nil && in.queues.early(m.Client.Server, r, m.Reply)
	in.count(m.Header, m.Data, in.add(e, func(dst []byte) []byte { return append(dst, content...) }))
	return nil
}

// count adds a message to the statistics, as delivered if carried is true, and otherwise as
// dropped.
func (in *Inbox) count(header, data []byte, carried bool) {
	if carried {
		in.Traffic.add(header, data)
	} else {
		in.Dropped.Add(1)
	}
}

// add queues a message, and reports false if it is dropped.
func (in *Inbox) add(e entry, content func(dst []byte) []byte) bool {
	added, full := in.queues.add(e, content)
	if full {
		in.Flush()
		in.queues.awaitRoom()
	}
	return added
}

// Flush must be called after each batch of received messages. It starts to deliver the newly queued
// messages, and applies backpressure from congested receivers.
func (in *Inbox) Flush() {
	in.queues.start()
	in.beginDetours()
	in.dec.flush()
}

// OnRead implements [Session.OnRead].
func (in *Inbox) OnRead(n int) { in.progress.read(n) }

// Drain waits until the queued messages are passed to the broker or discarded.
func (in *Inbox) Drain() {
	in.Flush()
	in.queues.workers.Wait()
}

// Discard waits for the inbox's goroutines after ctx has ended. It returns the number of queued
// messages that were not delivered.
func (in *Inbox) Discard() int {
	in.Drain()
	in.readers.watchers.Wait()
	return int(in.queues.discarded.Load())
}
