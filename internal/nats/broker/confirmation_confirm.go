package broker

import (
	"slices"
	"sync"

	"petiole/internal/nats/access/accounts"
)

// A node that is cut off or was frozen does not know what the cluster has decided meanwhile. A stream
// that stores a message proves by its commit that it is current. But the finding that no stream or no
// session wants a message has no such proof. So the confirmation then waits until a majority has confirmed
// what the node knew. This depends on no clock, because a paused virtual machine may stop its clocks too.

// Barrier runs a check that begins after each call of [Barrier.Then]. Calls that arrive during one
// check share the next one.
type Barrier struct {
	check func() error

	mu      sync.Mutex
	waiting []func(error)
	running bool
}

// NewBarrier returns a barrier for a check, which may block but must end.
func NewBarrier(check func() error) *Barrier { return &Barrier{check: check} }

// Then calls done with the result of the next check. It does not block, and done must not.
func (b *Barrier) Then(done func(error)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.waiting = append(b.waiting, done)
	if !b.running {
		b.running = true
		go b.run()
	}
}

func (b *Barrier) run() {
	for {
		b.mu.Lock()
		round := b.waiting
		b.waiting, b.running = nil, len(round) > 0
		b.mu.Unlock()
		if len(round) == 0 {
			return
		}
		err := b.check()
		for _, done := range round {
			done(err)
		}
	}
}

// Confirm settles a part for which a stream had nothing to store. The part succeeds if the next check
// does. A nil barrier lets it succeed at once.
func (b *Barrier) Confirm(part *Part) {
	if b == nil || part == nil {
		part.Stored()
		return
	}
	b.Then(func(err error) {
		if err != nil {
			part.Fail(RetryLater, reasonNotServing)
		} else {
			part.Stored()
		}
	})
}

// joinIfAbsent joins r for t, unless t has joined, lacks the message, or is not part of this attempt.
// It returns nil if there is nothing to settle.
func (r *Confirmation) joinIfAbsent(t target) *Part {
	r.mu.Lock()
	absent := r.absent(t)
	r.mu.Unlock()
	if !absent {
		return nil
	}
	part, _ := r.join(t)
	return part
}

// streamList is the cluster's list of streams.
type streamList struct {
	*Barrier
	queue string // the name of each account's queue
}

// ConfirmStreams makes confirmations distrust this node's expectations and its [QueueLocator] when they
// find no stream. refresh must return nil only when both reflect all streams that existed at its call.
func (s *Server) ConfirmStreams(queue string, refresh func() error) {
	s.streamList.Store(&streamList{NewBarrier(refresh), queue})
}

// confirmNoStream makes the confirmation of m wait for a current list of streams, unless a stream of the
// account has the subject. The subjects of streams do not overlap, so no other can then have it.
func (a *Account) confirmNoStream(m *message) {
	list := a.srv.streamList.Load()
	if list == nil {
		return
	}
	if part := m.src.confirmation.joinIfAbsent(target{accounts.StreamID{Account: a.name}, string(m.subj)}); part != nil {
		to := slices.Clone(m.to)
		list.confirmAbsence(part, func() bool { return a.expectsStream(to) })
	}
}

// confirmNoQueue is confirmNoStream for an account in which locate has found no queue.
func (a *Account) confirmNoQueue(r *Confirmation, locate QueueLocator) {
	list := a.srv.streamList.Load()
	if list == nil {
		return
	}
	if part := r.joinIfAbsent(target{stream: accounts.StreamID{Account: a.name, Name: list.queue}}); part != nil {
		list.confirmAbsence(part, func() bool {
			name, _ := locate(a.name)
			return name != ""
		})
	}
}

// confirmAbsence settles the part of a stream that seemed not to exist.
func (l *streamList) confirmAbsence(part *Part, exists func() bool) {
	l.Then(func(err error) {
		switch {
		case err != nil:
			part.Fail(RetryLater, "the cluster has not confirmed its list of streams: "+err.Error())
		case exists():
			part.Fail(RetryLater, "this node has only just learned of the stream")
		default:
			part.Stored()
		}
	})
}

// expectsStream reports whether a stream other than the queue must store the messages on a subject.
func (a *Account) expectsStream(subj []byte) bool {
	return slices.ContainsFunc(a.expectations(subj), func(x *Expectation) bool { return !x.queue && !x.leavesOut(subj) })
}
