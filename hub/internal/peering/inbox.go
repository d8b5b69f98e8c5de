package peering

import (
	"context"
	"slices"
	"sync/atomic"

	"petiole/internal/broker"
)

// Traffic counts the messages of one direction.
type Traffic struct{ Msgs, Octets, Dropped atomic.Uint64 }

// Count counts a message as carried or as dropped.
func (t *Traffic) Count(header, data []byte, carried bool) {
	if !carried {
		t.Dropped.Add(1)
		return
	}
	t.Msgs.Add(1)
	t.Octets.Add(uint64(len(header) + len(data)))
}

// StreamOf names the stream that a directed message concerns, or returns "". The result may alias
// the message.
type StreamOf func(*broker.Msg) string

// Name calls f. A nil function knows no streams.
func (f StreamOf) Name(m *broker.Msg) string {
	if f == nil {
		return ""
	}
	return f(m)
}

// InboxOptions configure an inbox.
type InboxOptions struct {
	// Account finds an account. Its messages are dropped if it returns nil.
	Account func(name string) *broker.Account
	// Deliver publishes a message. Calls run concurrently.
	Deliver  func(Type, *broker.Publisher, *broker.Forwarded)
	StreamOf StreamOf
	// MaxPending is the sender's bound on its backlog. The queues hold twice as much.
	MaxPending int
	// Feedback leads to the sender's [Pauses]. Without it, a stream's excess is dropped here.
	Feedback *Outbox
	// Overflow is told of the first such drop.
	Overflow func(account, stream string)
}

// Inbox hands the messages of one connection to the broker. Subscribers get them at once. Streams
// may block, so each gets its publishes and directed messages from a queue, in one order. An inbox
// belongs to the reading goroutine.
type Inbox struct {
	Traffic

	o      InboxOptions
	dec    *decoder
	queues *queues
	claims []string
}

// NewInbox returns an inbox. It discards its queues when ctx ends, because they would be out of
// order with the next connection's.
func NewInbox(ctx context.Context, o InboxOptions) *Inbox {
	return &Inbox{o: o, dec: newDecoder(o.Account), queues: newQueues(ctx, o)}
}

// Message takes a frame of TypeMessage or TypeEntering.
func (in *Inbox) Message(t Type, content []byte) error {
	defer in.dec.forget()
	m, p, err := in.dec.message(content)
	if err != nil {
		return err
	}
	carried := p != nil
	switch {
	case !carried:
	case slices.ContainsFunc(m.Groups, broker.IsClaim):
		carried = in.split(t, p, m)
	default:
		in.o.Deliver(t, p, m)
	}
	in.Count(m.Header, m.Data, carried)
	return nil
}

// split delivers a message to its subscribers, and queues a copy for each stream. A copy is routed
// when its turn comes, so it follows a leader that has moved meanwhile.
func (in *Inbox) split(t Type, p *broker.Publisher, m *broker.Forwarded) (carried bool) {
	in.claims = p.AppendClaims(in.claims[:0], m)
	queued := *m
	queued.Node, queued.Moves = nil, max(m.Moves, 1) // for its group only
	m.Groups, m.Sole = slices.DeleteFunc(m.Groups, broker.IsClaim), m.Sole && len(in.claims) == 0
	in.o.Deliver(t, p, m)
	carried = true
	for i, claim := range in.claims {
		queued.Groups = in.claims[i : i+1]
		e := entry{stream: streamID{m.Account, broker.ClaimKey(claim)}, typ: t, size: len(m.Data), paced: len(m.To) > 0}
		carried = in.add(e, func(dst []byte) []byte {
			return appendForwarded(dst, &queued)
		}) && carried
	}
	return carried
}

// Directed takes a frame of TypeDirected.
func (in *Inbox) Directed(content []byte) error {
	defer in.dec.forget()
	m, r, err := in.dec.directed(content)
	if err != nil {
		return err
	}
	if r != nil {
		r.GrantGrace(m.Reply)
	}
	in.Count(m.Header, m.Data, r != nil && in.add(entry{stream: streamID{r.account, in.o.StreamOf.Name(m)}, typ: TypeDirected, size: len(content)}, func(dst []byte) []byte {
		return append(dst, content...)
	}))
	return nil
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

// Flush ends a batch of messages.
func (in *Inbox) Flush() {
	in.dec.flush()
	in.queues.start()
}

// Drain waits until the queued messages are delivered or discarded.
func (in *Inbox) Drain() {
	in.Flush()
	in.queues.workers.Wait()
}
