package service

import (
	"bytes"
	"cmp"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/mqttheader"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

// maxLazy limits the bytes of the retained messages that are proposed lazily and not yet applied.
// Lazy proposals never wait for the log, so a fast publisher could otherwise fill the memory.
const maxLazy = 1 << 20

// Retainer proposes the changes of the stream of retained MQTT messages. Devices repeat the same
// retained message at each connection or in each cycle, so it writes only what changes the stream.
type Retainer struct {
	in *Intake
	// Fence is the sequence up to which a stored message is written again if it is repeated. A link's
	// peer that is away learns of a repeat only by its new sequence. So a start and the end of a link raise it.
	Fence atomic.Uint64

	// turn is held while a message with [mqttsession.HeaderReplaces] is checked and proposed. A message that is
	// pending before that fails the check, and any other waits.
	turn sync.RWMutex

	mu      sync.Mutex
	pending map[string]int // the number of proposals without a result, by subject
	bytes   int            // their size
}

// Put retains m, or clears its subject if it has no data. It settles part when the change is durable
// or refused. If part is nil, the change waits for the next commit, and a refusal goes to lost, which
// must not block. The caller must hold no lock.
func (r *Retainer) Put(m *mqttsession.Message, part *broker.Part, lost func(error)) {
	in, producer, subject := r.in, ProducerOf(part), m.Subject
	finish := func(res proposal.Result) {
		switch err := proposal.Err(res, res.Unknown); {
		case part == nil && err != nil:
			lost(err)
		case res.Unknown != nil:
			part.Fail(broker.OutcomeUnknown, err.Error())
		case res.Rejected != nil:
			proposal.RetryLater(part, res.Rejected)
		default:
			proposal.Settle(part, res.Refused)
		}
	}
	header, expires := retainedHeader(m)
	size := len(subject) + len(header) + len(m.Data)
	if refused := in.admit(); refused != nil {
		finish(proposal.Result{Rejected: refused})
		return
	}
	// A message that expires starts a new lifetime. One with a producer must record its sequence, or
	// its repeat could replace a later message.
	if !expires && producer.Name == "" && r.has(subject, header, m.Data) {
		in.env.Leading.Confirm(part) // a successor may have replaced the message
		return
	}
	propose := in.order.Propose
	if len(m.Data) == 0 {
		propose = in.order.ProposeUrgent // it frees space
	} else if refused := in.checkSpace(size); refused != nil {
		if in.hasProduced(&producer) {
			part.Stored()
		} else {
			finish(proposal.Result{Rejected: refused})
		}
		return
	}
	var waiting int
	if through, guarded := wire.HeaderValue(m.Header, mqttsession.HeaderReplaces); guarded && part != nil {
		r.turn.Lock()
		defer r.turn.Unlock()
		if r.changed(subject, through) {
			part.Fail(broker.Rejected, mqttsession.ReasonSuperseded)
			return
		}
		waiting = r.count(subject, 1, size)
	} else {
		r.turn.RLock()
		waiting = r.count(subject, 1, size)
		r.turn.RUnlock()
	}
	call := &proposal.Call{Done: func(res proposal.Result) {
		r.count(subject, -1, -size)
		finish(res)
	}}
	var tag any = call
	if part == nil && waiting <= maxLazy {
		propose, tag = in.order.ProposeLazy, r.lazyTag(m.Header, call)
	}
	now := in.env.Clock.Now()
	in.ages.logClocks(now, false)
	head := command.AppendProducedHead(nil, &producer, now.UnixNano(), in.ages.steady(now), subject, len(header))
	err := propose(in.r.Group, tag, head, header, m.Data)
	if err != nil && in.relieveLog(err, size) {
		err = propose(in.r.Group, tag, head, header, m.Data)
	}
	if err != nil {
		call.Done(proposal.Result{Rejected: logRefusal(err)})
	}
}

// count adds n proposals of the given size to those without a result, and returns the size of all.
func (r *Retainer) count(subject string, n, size int) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.pending[subject] += n
	if r.pending[subject] == 0 {
		delete(r.pending, subject)
	}
	r.bytes += size
	return r.bytes
}

func (r *Retainer) busy(subject string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.pending[subject] > 0
}

// changed reports whether the subject has a message after the place through, or is about to get one.
func (r *Retainer) changed(subject string, through []byte) bool {
	if r.busy(subject) {
		return true
	}
	place, _ := strconv.ParseUint(string(through), 10, 64) // a malformed place permits only a new subject
	old, err := r.in.r.Store.LoadLast(subject, 0)
	return err == nil && old.Seq > place
}

// has reports whether the stream already has this message, and no proposal is about to replace it.
func (r *Retainer) has(subject string, header, data []byte) bool {
	if r.busy(subject) {
		return false
	}
	old, err := r.in.r.Store.LoadLast(subject, 0)
	if len(data) == 0 {
		return errors.Is(err, storage.ErrNotFound)
	}
	return err == nil && old.Seq > r.Fence.Load() && bytes.Equal(old.Data, data) && bytes.Equal(old.Header, header)
}

// Await waits until the stream has applied the messages that were put before the call.
func (r *Retainer) Await() error {
	r.mu.Lock()
	idle := len(r.pending) == 0
	r.mu.Unlock()
	if idle {
		return nil
	}
	return r.in.env.Order.Commit()
}

// retainedHeader returns the header to store with m, and reports whether m expires. The publisher's
// "Nats-" headers are meant for the stream that captures the subject, so this stream drops them.
func retainedHeader(m *mqttsession.Message) (header []byte, expires bool) {
	if len(m.Data) == 0 {
		return nil, false
	}
	header = wire.WithoutHeaders(nil, m.Header, func(key []byte) bool { return bytes.HasPrefix(key, []byte("Nats-")) })
	if m.Reply != "" {
		header = wire.WithHeader(nil, header, mqttsession.HeaderReply, m.Reply)
	}
	value, _ := wire.HeaderValue(header, mqttheader.Expiry)
	seconds, err := strconv.ParseUint(string(value), 10, 32)
	if err != nil {
		return header, false
	}
	return wire.WithHeader(nil, header, stream.HeaderTTL, strconv.FormatUint(cmp.Or(seconds, 1), 10)), true
}
