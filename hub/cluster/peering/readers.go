package peering

import (
	"context"
	"math/rand/v2"
	"sync"

	"petiole/internal/nats/broker"
)

const (
	// probeEvery is the mean number of received bytes between two checks for slow subscribers. The
	// actual intervals are random, so that no periodic pattern of messages evades the checks.
	probeEvery = 64 << 10
	// maxSlowReaders limits how many subjects one connection reports as having slow subscribers at
	// a time.
	maxSlowReaders = 1024
)

// readers reports subjects with slow subscribers to the sending node. That node then slows its
// consumers and long responses, as it does for a slow local client. So the goroutine that reads
// this connection never has to wait for a subscriber.
type readers struct {
	ctx      context.Context
	o        InboxOptions
	due      int // bytes until the next check for slow subscribers; owned by the reading goroutine
	watchers sync.WaitGroup

	mu   sync.Mutex
	slow map[queueKey]bool // the subjects that are currently reported as having slow subscribers, by account and subject
}

// sample counts the bytes of a message that is about to be delivered. About once per probeEvery
// bytes, it checks whether the message's subscribers are congested.
func (s *readers) sample(r *relay, m *broker.Forwarded) {
	s.due -= len(m.Subject) + len(m.Header) + len(m.Data)
	if s.due > 0 {
		return
	}
	s.due = rand.IntN(2 * probeEvery)
	if r.probe == nil {
		r.probe = r.acc.NewProbe(s.o.Gateway)
	}
	id := queueKey{r.account, string(m.Target())}
	if !r.probe.Congested(id.name) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.slow[id] && len(s.slow) < maxSlowReaders {
		s.slow[id] = true
		sendPause(s.o.Feedback, TypeSlowReader, id, 1)
		s.watchers.Go(func() { s.watch(r.acc, id) })
	}
}

// watch tells the sending node when a subject's slow subscribers have caught up or are gone.
func (s *readers) watch(a *broker.Account, id queueKey) {
	a.NewProbe(s.o.Gateway).Await([]byte(id.name), s.ctx.Done())
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.slow, id)
	sendPause(s.o.Feedback, TypeSlowReader, id, 0)
}
