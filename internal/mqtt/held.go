package mqtt

import (
	"slices"
	"time"

	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
)

// A client discards a message after a negative acknowledgement, and repeats it for ever after a close.
// So a message that a stream refuses for the moment is held: it stays in memory, unacknowledged, and
// is offered again to the streams that lack it. The client's later messages wait behind it for those
// streams alone.

// retryEvery is the pause between two rounds of offers.
const retryEvery = time.Second

// updateHeld counts p as held while a stream lacks it, and has it offered again. The caller holds q.mu.
func (q *ackQueue) updateHeld(p *publication) {
	srv := q.c.srv
	switch held := len(p.lacks) > 0; {
	case held && !p.held:
		srv.countHeld(1)
		if l := p.lacks[0]; !slices.Contains(q.blocked, l.Stream) { // otherwise an earlier message has the true reason
			srv.warn("MQTT messages are held without acknowledgement until a stream takes them; make room in it, raise its limits, or bring it online",
				q.c.refusal(p.msg.Subject, l.Stream.Name, l.Reason)...)
		}
	case !held && p.held:
		srv.countHeld(-1)
	}
	if p.held || len(p.lacks) > 0 {
		q.c.acc.noteUnstored(p.msg, p.lacks)
	}
	p.held = len(p.lacks) > 0
	if !p.held {
		return
	}
	q.blocked = withStreams(q.blocked, p.lacks)
	if !q.retrying {
		q.retrying = true
		go q.retry()
	}
}

// successorWait is how long a message stays held after its stream has given up the subject. The subjects of streams
// cannot overlap, so a move to another stream always leaves a gap.
const successorWait = time.Minute

// awaitSuccessor completes the outcome of an attempt with the streams that have given up the subject of p. If
// no other takes it in time, the message is a loss. The caller holds q.mu.
func (q *ackQueue) awaitSuccessor(p *publication, lacks []broker.Lack) []broker.Lack {
	unclaimed := p.confirmation.Unclaimed()
	switch {
	case len(unclaimed) == 0:
		p.unclaimed = time.Time{}
	case p.unclaimed.IsZero():
		p.unclaimed = time.Now()
	case time.Since(p.unclaimed) >= successorWait:
		q.c.srv.discarded(q.c.acc.Name(), "it was held for the stream "+unclaimed[0].Stream.Name+", and no stream has its subject any more")
		return lacks
	}
	return append(lacks, unclaimed...)
}

// withStreams returns the union of a list and the streams in lacks. It does not modify the list.
func withStreams(list []accounts.StreamID, lacks []broker.Lack) []accounts.StreamID {
	for _, l := range lacks {
		if !slices.Contains(list, l.Stream) {
			list = append(slices.Clip(list), l.Stream)
		}
	}
	return list
}

// within reports whether the list has all streams in lacks.
func within(lacks []broker.Lack, list []accounts.StreamID) bool {
	return !slices.ContainsFunc(lacks, func(l broker.Lack) bool { return !slices.Contains(list, l.Stream) })
}

// retry offers the held messages in rounds, until none is left or the connection ends.
func (q *ackQueue) retry() {
	pause := time.NewTimer(retryEvery)
	defer pause.Stop()
	for {
		select {
		case <-pause.C:
		case <-q.c.client.Context().Done():
			return
		}
		if !q.lockRouting() {
			return
		}
		more := q.round()
		q.leave()
		if !more {
			return
		}
		pause.Reset(retryEvery)
	}
}

// round offers the held messages in order, and reports whether another round is needed. Each stream
// first gets one message. If it takes that one, the others follow without a wait, so they share a
// sync. The caller holds q.routing.
func (q *ackQueue) round() (more bool) {
	settled := func() bool { return q.open == 0 || q.stopped }
	if !q.await(settled) {
		return false
	}
	q.mu.Lock()
	list := slices.Clone(q.list)
	q.mu.Unlock()

	var tried, refusing []accounts.StreamID
	for _, p := range list {
		q.mu.Lock()
		lacks := p.lacks
		if q.stopped || within(lacks, refusing) {
			q.mu.Unlock()
			continue
		}
		if !q.c.srv.gate.enter() {
			q.mu.Unlock()
			continue
		}
		r := q.attempt(p, refusing)
		q.mu.Unlock()

		q.c.acc.PublishCheckedWithConfirmation(p.msg, r)
		q.c.srv.gate.leave()

		q.mu.Lock()
		if p.open {
			q.startClock(p)
		}
		q.mu.Unlock()
		if !within(lacks, tried) {
			if !q.await(settled) {
				return false
			}
			q.mu.Lock()
			tried = withStreams(tried, lacks)
			refusing = withStreams(refusing, p.lacks)
			q.mu.Unlock()
		}
	}
	if !q.await(settled) {
		return false
	}

	q.mu.Lock()
	defer q.mu.Unlock()
	q.blocked = nil
	for _, p := range q.list {
		q.blocked = withStreams(q.blocked, p.lacks)
	}
	q.retrying = len(q.blocked) > 0
	return q.retrying && !q.stopped
}
