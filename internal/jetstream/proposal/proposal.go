// Package proposal connects a command in the log with the client or caller that waits for it. The
// proposer attaches a tag: a [Publish], [Batch], [Ack], [Call], [batch.Message] or
// [petiole/internal/nats/broker.Part]. Each tag is passed to exactly one of [Answers.Applied],
// [Answers.Reject] and [Lose]. A tag may outlive the service that made it.
package proposal

import (
	"sync"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/batch"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/jetstream/ordering"
	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/space"
	"petiole/internal/jetstream/stream"
	"petiole/internal/jetstream/tenant"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

// Publish is attached to the proposal of a published message, and says where to send the PubAck. It
// is usually written on one CPU core (by the publisher) and read on another (by the applier).
type Publish struct {
	Account *tenant.Account
	Reply   []byte
	room    [48]byte // inline storage for Reply; the inboxes of common clients fit
}

// tagBlock is a block of preallocated Publish tags. The publisher and the applier both access its
// tags in order, so the CPU prefetches them. Pooling single tags would cost two cache misses per
// message.
type tagBlock struct{ tags []Publish }

const blockTags = 128

var tagBlocks = sync.Pool{New: func() any { return new(tagBlock) }}

// NewPublish returns a tag with a copy of reply.
func NewPublish(a *tenant.Account, reply []byte) *Publish {
	b := tagBlocks.Get().(*tagBlock)
	if len(b.tags) == 0 {
		b.tags = make([]Publish, blockTags)
	}
	p := &b.tags[0]
	b.tags = b.tags[1:]
	tagBlocks.Put(b)
	p.Account, p.Reply = a, append(p.room[:0], reply...)
	return p
}

// AppendAck appends to dst the PubAck, or the error, with which the named stream responds to a
// publish that has the given reply subject.
func AppendAck(dst []byte, name string, reply []byte, r *stream.Result) []byte {
	if r.Refused != nil {
		return api.AppendPubErr(dst, name, r.Refused)
	}
	if r.Differs && wire.IsStrict(reply) {
		return api.AppendPubErr(dst, name, stream.ErrReusedID)
	}
	dst = api.AppendPubAck(dst, name, r.Seq, r.Duplicate)
	if r.Total != "" {
		dst = append(append(append(dst[:len(dst)-1], `,"val":"`...), r.Total...), `"}`...)
	}
	return dst
}

// Batch is attached to the proposal of an atomic batch, and says where to send the response.
type Batch struct {
	Account *tenant.Account
	Reply   []byte
	ID      string
	Msgs    int
}

// AppendAck appends the named stream's response to the batch.
func (b *Batch) AppendAck(dst []byte, name string, r *stream.Result) []byte {
	if r.Refused != nil {
		return api.AppendPubErr(dst, name, r.Refused)
	}
	return batch.AppendAck(dst, name, b.ID, r.Seq, uint64(b.Msgs), false)
}

// Ack is attached to the proposal of a consumer's acknowledgement. When the record is applied, an
// empty message is published to Reply as confirmation.
type Ack struct{ Reply string }

// Call is attached to the proposal of a command whose caller wants the result. Done may run under
// the stream's lock and must not block.
type Call struct{ Done func(Result) }

// Result is the outcome of a [Call].
type Result struct {
	stream.Result
	// Replica is the replica that applied the command. If the stream was repaired meanwhile, this
	// is not the replica for which the command was proposed.
	Replica  *replica.Replica
	Rejected *api.Error // why the command never reached its stream
	Unknown  error      // ErrUnknown if the command may or may not take effect; otherwise nil
	// Removals has a channel for each background removal of messages that the command started (see
	// Begun), if this node serves the stream. Each channel yields the number of removed messages,
	// or is closed when the node stops serving.
	Removals []<-chan uint64
}

// Err returns why a command was not carried out, or nil.
func Err(res Result, err error) error {
	switch {
	case err != nil:
		return err
	case res.Rejected != nil:
		return res.Rejected
	case res.Refused != nil:
		return res.Refused
	}
	return nil
}

// Wait proposes a command and waits until it is applied. A shutdown ends the wait, and the command may
// still be applied. No later one is proposed, because its caller has checked it against an outdated state.
func Wait(log ordering.Proposer, life *lifecycle.Group, g storage.GroupID, rec []byte) (Result, error) {
	if life.Context().Err() != nil {
		return Result{}, lifecycle.ErrClosed
	}
	ch := make(chan Result, 1)
	propose := log.ProposeUrgent
	switch command.KindOf(rec) {
	case command.KindStreamCreate, command.KindStreamOf, command.KindPublish, command.KindProduced, command.KindFire: // these commands add data, so they must not use the log space that is reserved for a full disk
		propose = log.Propose
	}
	if err := propose(g, &Call{Done: func(r Result) { ch <- r }}, rec); err != nil {
		if space.IsFull(err) {
			return Result{}, api.ErrInsufficientResources
		}
		return Result{}, err
	}
	log.Kick()
	select {
	case r := <-ch:
		return r, r.Unknown
	case <-log.Abandoned():
		return Result{}, ErrUnknown
	case <-life.Broken():
		return Result{}, storage.ErrFailed
	case <-life.Done():
		return Result{}, lifecycle.ErrClosed
	}
}
