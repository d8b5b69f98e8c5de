//go:build linux && (amd64 || arm64)

package main

import (
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	"petiole/test/faults/rig"
)

// fate is what a client knows about a request: it was never sent, it was sent and may have taken
// effect, or it was acknowledged.
type fate int

const (
	never fate = iota
	perhaps
	done
)

// sent records one publish.
type sent struct {
	sum rig.Sum
	seq uint64 // the stream sequence; 0 until the publish is acknowledged
}

// stream is what a client knows about one stream.
type stream struct {
	created, deleted, purged fate
	publishes                map[string]*sent // by attempt ID
	before                   map[string]bool  // IDs of the publishes that were acknowledged before a purge was requested
	removed                  map[uint64]fate  // the state of each request to delete a single message, by sequence
}

func newStream() *stream {
	return &stream{publishes: map[string]*sent{}, before: map[string]bool{}, removed: map[uint64]fate{}}
}

// truth records what the clients sent to one store and what was acknowledged, and so what the store
// must contain. Its methods may be called concurrently.
type truth struct {
	mu       sync.Mutex
	streams  map[string]*stream
	consumer fate            // the state of the request that creates the durable consumer of keepStream
	taken    map[uint64]fate // the state of that consumer's acknowledgement of each message, by sequence
	next     int             // number of the next attempt
	acks     int             // number of acknowledgements
	lastAck  time.Time       // when the latest acknowledgement came
	failedAt time.Time       // time of the injected failure, after which nothing may be acknowledged; zero if there is none
	late     []string        // requests acknowledged after failedAt
	refused  map[string]int  // counts the error responses, by text
}

func newTruth() *truth {
	t := &truth{streams: map[string]*stream{}, taken: map[uint64]fate{}, refused: map[string]int{}}
	for _, name := range []string{keepStream, newStreamName, oldStream, goneStream} {
		t.streams[name] = newStream()
	}
	return t
}

// clone returns an independent copy, without the acknowledgement counts.
func (t *truth) clone() *truth {
	c := newTruth()
	for name, s := range t.streams {
		n := newStream()
		n.created, n.deleted, n.purged = s.created, s.deleted, s.purged
		for id, p := range s.publishes {
			q := *p
			n.publishes[id] = &q
		}
		maps.Copy(n.removed, s.removed)
		c.streams[name] = n
	}
	c.consumer, c.next = t.consumer, t.next
	maps.Copy(c.taken, t.taken)
	return c
}

// acknowledged records that the server has acknowledged a request. The parameter what describes the
// request, and the function set records its effect in t.
func (t *truth) acknowledged(what string, set func()) {
	now := time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	set()
	t.acks++
	t.lastAck = now
	if !t.failedAt.IsZero() && now.After(t.failedAt) {
		t.late = append(t.late, fmt.Sprintf("%s, %v after the failure", what, now.Sub(t.failedAt).Round(10*time.Microsecond)))
	}
}

func (t *truth) refuse(answer string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.refused[answer]++
}

func (t *truth) try(f *fate) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if *f == never {
		*f = perhaps
	}
}

// whenQuiet waits until acknowledgements in flight have arrived, and then sets failedAt.
func (t *truth) whenQuiet() {
	const quiet, patience = 300 * time.Millisecond, 2 * time.Second
	start := time.Now()
	for {
		t.mu.Lock()
		since := time.Since(t.lastAck)
		if since >= quiet && time.Since(start) >= quiet || time.Since(start) > patience {
			t.failedAt = time.Now()
			t.mu.Unlock()
			return
		}
		t.mu.Unlock()
		time.Sleep(quiet / 6)
	}
}

// tally is the result of comparing a store with what its clients know.
type tally struct {
	acknowledged, found int
	wrong               []string
}

func (y *tally) badf(format string, args ...any) {
	y.wrong = append(y.wrong, fmt.Sprintf(format, args...))
}

func (y *tally) err() error {
	if len(y.wrong) == 0 {
		return nil
	}
	if len(y.wrong) > 10 {
		y.wrong = append(y.wrong[:10], fmt.Sprintf("and %d more", len(y.wrong)-10))
	}
	return fmt.Errorf("acknowledged %d, found %d:\n  %s", y.acknowledged, y.found, strings.Join(y.wrong, "\n  "))
}

// settle compares the existing streams and their messages with what the clients know. For each
// unanswered request it then records whether it took effect. A request without effect is treated as
// never sent.
func (t *truth) settle(y *tally, held map[string][]rig.Held) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for name := range held {
		if t.streams[name] == nil {
			y.badf("there is a stream %s, which nobody created", name)
		}
	}
	for name, s := range t.streams {
		msgs, exists := held[name]
		switch {
		case !exists && s.created == done && s.deleted == never:
			y.badf("stream %s is gone", name)
			continue
		case exists && (s.created == never || s.deleted == done):
			y.badf("stream %s is there, which was deleted or never created", name)
			continue
		case !exists:
			// The stream does not exist, so treat its creation and deletion as never sent. The
			// stream must not reappear later.
			s.created, s.deleted, s.publishes = never, never, map[string]*sent{}
			continue
		}
		s.created, s.deleted = done, never
		s.settle(y, name, msgs)
	}
}

func (s *stream) settle(y *tally, name string, msgs []rig.Held) {
	at := map[string]uint64{}
	for _, h := range msgs {
		p := s.publishes[h.Attempt]
		switch {
		case p == nil:
			y.badf("%s holds %q at %d, which was never published", name, h.Attempt, h.Seq)
			continue
		case at[h.Attempt] != 0:
			y.badf("%s holds publish %s twice, at %d and %d", name, h.Attempt, at[h.Attempt], h.Seq)
		case p.sum != h.Sum:
			y.badf("%s holds publish %s at %d with other bytes", name, h.Attempt, h.Seq)
		case p.seq != 0 && p.seq != h.Seq:
			y.badf("%s holds publish %s at %d, acknowledged with %d", name, h.Attempt, h.Seq, p.seq)
		case s.removed[h.Seq] == done:
			y.badf("%s holds message %d, which was deleted", name, h.Seq)
		case s.purged == done && s.before[h.Attempt]:
			y.badf("%s holds message %d, which was purged", name, h.Seq)
		}
		at[h.Attempt] = h.Seq
		delete(s.removed, h.Seq)
	}
	// A purge must have removed all of its messages or none.
	purged := len(s.before) > 0
	for id := range s.before {
		purged = purged && at[id] == 0
	}
	for id, p := range s.publishes {
		if p.seq == 0 {
			if at[id] == 0 {
				delete(s.publishes, id)
			} else {
				p.seq = at[id] // the message was found, so later checks must find it too
			}
			continue
		}
		if s.before[id] && (s.purged == done || s.purged == perhaps && purged) {
			delete(s.publishes, id)
			continue
		}
		y.acknowledged++
		switch {
		case at[id] != 0:
			y.found++
		case s.removed[p.seq] != never:
			y.found++ // the message is gone, as expected
			delete(s.publishes, id)
		default:
			y.badf("%s: publish %s was acknowledged with %d and is not there", name, id, p.seq)
		}
	}
	s.purged, s.before = never, map[string]bool{}
}
