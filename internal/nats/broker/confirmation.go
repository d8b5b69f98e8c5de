package broker

import (
	"slices"
	"strconv"
	"sync"
	"sync/atomic"

	"petiole/internal/nats/access/accounts"
)

// Confirmation tells a publisher whether every stream that captures a message has stored it. It travels
// beside the message, so subscribers see no reply subject. Imports between accounts pass it on.
// Responses, leaves and handlers that publish the message again do not.
//
// A confirmation serves one attempt. The publisher sets the exported fields before it publishes, and
// does not change them or their slices until Done has run.
type Confirmation struct {
	// Done is called once, when all streams have answered. lacks is empty if they all have the
	// message, or if no stream captures it. Done may run before the publish returns, or on the
	// goroutine that applies the records of all streams. It must not block or call a stream.
	//
	// Done may never run if a stream goes offline or the server stops, so the publisher needs a
	// timeout.
	Done func(lacks []Lack)

	// StreamsOnly keeps the message from all subscribers, because they have had it.
	StreamsOnly bool
	// Only, if not empty, limits the attempt to the streams that lacked the message in the previous
	// one. It implies StreamsOnly. If another stream has taken over the subject of such a stream,
	// it gets the message instead.
	Only []Lack
	// Skip lists streams that must store an earlier message first. They do not get this one. If they
	// capture it, they lack it with [RetryLater]. An empty name stands for all streams of the
	// account except the internal ones.
	Skip []accounts.StreamID
	// Producer identifies the message, so that no stream stores it twice. It is optional.
	Producer Producer
	// Sender is like Producer, for a message that has none. It serves only streams beyond a link, whose
	// answer may be lost. It is optional.
	Sender Producer

	patient atomic.Int32 // the parts that have a time limit of their own; see Part.Remote

	internalOnly bool // only internal streams take the message; see Publisher.PublishStored
	relayed      bool // the confirmation stands for one on another node; Only then lists its streams even if it is empty

	delivered bool // a receiver has taken the message; set before the confirmation is sealed

	served []accounts.StreamID // the shared subscriptions, by account, whose copy went to a client or a leaf of this server

	// These fields serve gateways; see confirmation_gateway.go. Only the routing goroutine uses them.
	entered  bool                // the confirmation stands for one in another cluster
	queue    string              // for such a confirmation: the queue's name, if it must answer
	taken    []string            // the queue groups for which the queue must not store the message
	assigned []accounts.StreamID // the queue groups, by account, for which askClusters has chosen a cluster

	mu      sync.Mutex
	parts   []*Part
	pending int  // the number of parts that are not settled
	sealed  bool // routing has ended, so no further part joins
	lacks   []Lack
	copies  []streamCopy // see joinAs

	// Most messages go to one stream. These fields save the allocations for it.
	first Part
	room  [1]*Part
}

// Producer identifies a message by its sender and a sequence. A sequence is a pair of an epoch and
// a counter, and the epoch is compared first. The floor is the lowest sequence that the sender may
// still repeat. A stream takes a lower one for a duplicate.
type Producer struct {
	Name                 string // empty if the message has no producer
	Epoch, Seq           uint64
	FloorEpoch, FloorSeq uint64
}

// Cause says why a stream lacks a message.
type Cause uint8

// The causes of a [Lack].
const (
	// RetryLater means that the stream has not stored the message, but may store it in a later
	// attempt. For example, the stream is full, sealed or offline.
	RetryLater Cause = iota + 1
	// Rejected means that the stream will never store the message, usually because it is too large.
	Rejected
	// OutcomeUnknown means that the stream may or may not store the message.
	OutcomeUnknown
	// Unavailable means that a stream beyond a link has refused the message or has not answered. That may
	// last for days, so the publisher should be told. The message may be offered again.
	Unavailable
	// Forbidden means that this server may not write to a stream beyond a link.
	Forbidden
)

// Lack describes a stream that captures a message, but has not confirmed it.
type Lack struct {
	Stream accounts.StreamID
	Cause  Cause
	Reason string // for the log
	Remote bool   // the stream lies beyond the link

	subject string              // see target
	taken   []string            // see Confirmation.noteTaken
	served  []accounts.StreamID // Confirmation.served of the first attempt
	sent    bool                // see Part.MarkSent
	assumed bool                // see Account.ExpectAtHub
}

// Internal reports whether the stream has joined by [Msg.JoinInternal].
func (l *Lack) Internal() bool { return l.subject == "" }

// target is a stream as the receiver of one message.
type target struct {
	stream accounts.StreamID
	// subject is the message's subject in the stream's account. It is empty for an internal stream,
	// which has no subjects of its own.
	subject string
}

// same reports whether t and o are the same stream, or one has taken over the subject from the
// other. The subjects of an account's streams never overlap, so the subject identifies the stream.
func (t target) same(o target) bool {
	return t.stream == o.stream || t.stream.Account == o.stream.Account && t.subject != "" && t.subject == o.subject
}

// Part is one stream's share of a [Confirmation]. The stream must call either Stored or Fail once. Both
// do nothing for a nil Part.
type Part struct {
	r *Confirmation
	target
	remote, sent bool
	copy         int // see Confirmation.joinAs
}

// Join adds the named stream to the message's confirmation. A stream's handler calls it before it
// returns. If store is false, the stream must ignore the message. part is nil if the message has no
// confirmation.
func (m *Msg) Join(stream string) (part *Part, store bool) {
	if r := m.confirmation(); r != nil {
		return r.joinAs(target{accounts.StreamID{Account: m.pub.acc.name, Name: stream}, string(m.Subject)}, m.Subject)
	}
	return nil, true
}

// JoinInternal is [Msg.Join] for an internal stream. Such a stream has no subjects of its own, and
// stores messages in addition to the stream that has the subject.
func (m *Msg) JoinInternal(stream string) (part *Part, store bool) {
	if r := m.confirmation(); r != nil {
		return r.joinAs(target{stream: accounts.StreamID{Account: m.pub.acc.name, Name: stream}}, m.Subject)
	}
	return nil, true
}

func (m *Msg) confirmation() *Confirmation {
	if m.pub == nil {
		return nil
	}
	return m.pub.parent.src.confirmation
}

// concerns reports whether this attempt includes t.
func (r *Confirmation) concerns(t target) bool {
	if r.internalOnly && t.subject != "" {
		return false
	}
	return len(r.Only) == 0 && !r.relayed || slices.ContainsFunc(r.Only, func(l Lack) bool { return t.same(target{l.Stream, l.subject}) })
}

func (r *Confirmation) streamsOnly() bool { return r.StreamsOnly || len(r.Only) > 0 && !r.relayed }

const reasonSkipped = "an earlier message waits for the stream"

func (r *Confirmation) join(t target) (part *Part, store bool) {
	if !r.concerns(t) {
		return nil, false
	}
	r.mu.Lock()
	part = &r.first
	if r.parts == nil {
		r.parts = r.room[:0]
	} else {
		part = new(Part)
	}
	*part = Part{r: r, target: t}
	r.parts = append(r.parts, part)
	r.pending++
	r.mu.Unlock()
	if slices.Contains(r.Skip, t.stream) || t.subject != "" && slices.Contains(r.Skip, accounts.StreamID{Account: t.stream.Account}) {
		part.Fail(RetryLater, reasonSkipped)
		return nil, false
	}
	return part, true
}

// streamCopy numbers one of the subjects under which a stream gets a message.
type streamCopy struct {
	stream  accounts.StreamID
	subject string // empty if another node has chosen the number
	number  int
}

// joinAs is join for the copy that has the given subject. Imports may lead a message to one stream under several
// subjects. Each further copy gets a producer of its own, or the stream would take it for a repeat.
func (r *Confirmation) joinAs(t target, subject []byte) (part *Part, store bool) {
	part, store = r.join(t)
	if part == nil || r.Producer.Name == "" {
		return part, store
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range r.copies {
		switch {
		case c.stream != t.stream:
		case c.subject == "" || c.subject == string(subject):
			part.copy = c.number
			return part, store
		default:
			part.copy++
		}
	}
	r.copies = append(r.copies, streamCopy{t.stream, string(subject), part.copy})
	return part, store
}

// expect records that t lacks the message, unless it has joined.
func (r *Confirmation) expect(t target, reason string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.absent(t) {
		r.lacks = append(r.lacks, Lack{Stream: t.stream, Cause: RetryLater, Reason: reason, subject: t.subject})
	}
}

// absent reports whether this attempt includes t, but t has neither a part nor a lack. The caller holds
// r.mu.
func (r *Confirmation) absent(t target) bool {
	return r.concerns(t) && !slices.ContainsFunc(r.parts, func(p *Part) bool { return p.same(t) }) &&
		!slices.ContainsFunc(r.lacks, func(l Lack) bool { return t.same(target{l.Stream, l.subject}) })
}

// Unclaimed returns the streams in Only that no longer capture the message, and whose subject no other stream has
// taken over. Call it only in Done.
func (r *Confirmation) Unclaimed() (list []Lack) {
	for _, l := range r.Only {
		t := target{l.Stream, l.subject}
		if t.subject == "" || t.stream.Name == "" || t.stream.Name == unknownStream || t.stream.Name == HubStream {
			continue // an internal stream, or a stand-in
		}
		if !slices.ContainsFunc(r.parts, func(p *Part) bool { return p.stream.Name != "" && p.same(t) }) &&
			!slices.ContainsFunc(r.lacks, func(o Lack) bool { return t.same(target{o.Stream, o.subject}) }) {
			list = append(list, l)
		}
	}
	return list
}

// Uncaptured reports whether this attempt has shown that no stream has the message's subject. Internal streams do
// not count. awaited lists the streams for which the publisher holds the message. Call it only in Done.
func (r *Confirmation) Uncaptured(awaited []Lack) bool {
	captures := func(p *Part) bool { return p.subject != "" && p.stream.Name != "" }
	bySubject := func(l Lack) bool { return !l.Internal() }
	asked := len(r.Only) == 0 || slices.ContainsFunc(r.Only, bySubject)
	return asked && !slices.ContainsFunc(r.parts, captures) && !slices.ContainsFunc(awaited, bySubject)
}

// Unheard reports whether no subscriber, session or stream has taken the message. Call it from Done.
func (r *Confirmation) Unheard() bool { return !r.delivered && !r.streamsOnly() }

// seal ends the routing of the message.
func (r *Confirmation) seal() {
	r.mu.Lock()
	r.sealed = true
	r.finish()
}

// finish unlocks r.mu, and calls Done if the confirmation is complete.
func (r *Confirmation) finish() {
	complete := r.sealed && r.pending == 0
	r.mu.Unlock()
	if !complete {
		return
	}
	if len(r.Only) > 0 {
		r.served = r.Only[0].served
	}
	for i := range r.lacks {
		r.lacks[i].served = r.served
	}
	r.Done(r.lacks)
}

// IsRetry reports whether the stream has refused the message before. p may be nil.
func (p *Part) IsRetry() bool { return p != nil && len(p.r.Only) > 0 }

// Producer returns the producer of the message. Its name is empty if there is none.
func (p *Part) Producer() Producer {
	if p == nil {
		return Producer{}
	}
	producer := p.r.Producer
	if p.copy > 0 {
		producer.Name += "\x00" + strconv.Itoa(p.copy)
	}
	return producer
}

// settle ends the wait for p. The caller holds p.r.mu.
func (p *Part) settle() {
	p.r.pending--
	if p.remote && (p.r.pending > 0 || !p.r.sealed) { // or else the timeout could come just before Done
		p.r.patient.Add(-1)
	}
}

// Stored confirms that the stream has the message, as durably as a PubAck would.
func (p *Part) Stored() {
	if p != nil {
		p.r.mu.Lock()
		p.settle()
		p.r.finish()
	}
}

// Fail reports that the stream cannot confirm the message.
func (p *Part) Fail(cause Cause, reason string) {
	if p != nil {
		p.r.mu.Lock()
		p.settle()
		p.r.lacks = append(p.r.lacks, Lack{Stream: p.stream, Cause: cause, Reason: reason, Remote: p.remote, subject: p.subject, sent: p.sent || p.r.wasSent(p.target)})
		p.r.finish()
	}
}
