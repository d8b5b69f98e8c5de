//go:build linux

package rig

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/jetstream/command"
)

// AttemptHeader is the header that identifies each publish as "PUBLISHER-NUMBER", numbered from 1.
// Publishing the same message again is a new attempt with a new number. So each attempt may be
// stored at most once, and each acknowledged attempt must be stored.
const AttemptHeader = "Rig-Attempt"

// Held is one message that a stream holds, with a digest instead of its bytes.
type Held struct {
	Seq     uint64
	Attempt string
	Sum     Sum
}

// Sum is a digest over subject, header and data.
type Sum [16]byte

func isOriginHeader(name string) bool {
	return slices.Contains([]string{command.HeaderEdge, command.HeaderStream, command.HeaderSequence, command.HeaderTime}, name)
}

// SumOf digests a message, without the headers that a hub adds.
func SumOf(subject string, header nats.Header, data []byte) Sum {
	h := sha256.New()
	part := func(s string) { fmt.Fprintf(h, "%d:%s", len(s), s) }
	part(subject)
	keys := slices.DeleteFunc(slices.Sorted(maps.Keys(header)), isOriginHeader)
	for _, k := range keys {
		part(k)
		for _, v := range header[k] {
			part(v)
		}
	}
	part(string(data))
	return Sum(h.Sum(nil))
}

// attempt records one publish and its outcome.
type attempt struct {
	publisher, number int
	row               int
	sum               Sum
	acked             bool
	seq               uint64
	// earlier is set if the server acknowledged this attempt as a duplicate. It lists the earlier
	// attempts to publish the same message, one of which must be stored.
	earlier []*attempt
	at      uint64 // during a check: the stream sequence at which the message was found
}

// Ledger remembers every publish of a run and which of them were acknowledged.
// Its methods may be called concurrently.
type Ledger struct {
	mu       sync.Mutex
	attempts map[string]*attempt
	byRow    map[int][]*attempt
	acked    int
	lastAck  time.Time
	frozen   bool
	grew     chan struct{}
}

// NewLedger returns an empty ledger.
func NewLedger() *Ledger {
	return &Ledger{attempts: map[string]*attempt{}, byRow: map[int][]*attempt{}, grew: make(chan struct{})}
}

// Sending records a publish. Call it before passing the message to the NATS client.
func (l *Ledger) Sending(publisher, number, row int, m *nats.Msg) {
	id := fmt.Sprintf("%d-%d", publisher, number)
	m.Header.Set(AttemptHeader, id)
	a := &attempt{publisher: publisher, number: number, row: row, sum: SumOf(m.Subject, m.Header, m.Data)}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.attempts[id] = a
	l.byRow[row] = append(l.byRow[row], a)
}

// Acked records that the publish id was acknowledged with the stream sequence seq. duplicate is
// true if the server had already stored an earlier attempt to publish the same message, whose
// acknowledgement was lost. That earlier attempt must then be in the stream.
func (l *Ledger) Acked(id string, seq uint64, duplicate bool) {
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	a := l.attempts[id]
	if a == nil || a.acked || l.frozen {
		return
	}
	a.acked, a.seq = true, seq
	if duplicate {
		a.earlier = l.byRow[a.row]
	}
	l.acked++
	l.lastAck = now
	close(l.grew)
	l.grew = make(chan struct{})
}

// Freeze makes the ledger ignore acknowledgements until Thaw. Messages acknowledged meanwhile may
// or may not be stored.
func (l *Ledger) Freeze() { l.setFrozen(true) }

// Thaw ends Freeze.
func (l *Ledger) Thaw() { l.setFrozen(false) }

func (l *Ledger) setFrozen(frozen bool) {
	l.mu.Lock()
	l.frozen = frozen
	l.mu.Unlock()
}

// Acknowledged returns how many publishes were acknowledged, and when the
// latest acknowledgement came.
func (l *Ledger) Acknowledged() (n int, last time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.acked, l.lastAck
}

// Sent returns how many publishes were handed to a client.
func (l *Ledger) Sent() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.attempts)
}

// WaitAcknowledged returns once at least n publishes were acknowledged.
func (l *Ledger) WaitAcknowledged(ctx context.Context, n int) error {
	for {
		l.mu.Lock()
		acked, grew := l.acked, l.grew
		l.mu.Unlock()
		if acked >= n {
			return nil
		}
		select {
		case <-grew:
		case <-ctx.Done():
			return fmt.Errorf("%d of %d acknowledgements came: %w", acked, n, context.Cause(ctx))
		}
	}
}

// Verdict is the result of comparing the messages in a stream with the expected ones.
type Verdict struct {
	What         string // what was compared, for the report
	Demand       string // how the report describes the expected messages; the default is "acknowledged"
	Acknowledged int    // number of messages that must be stored
	Found        int    // expected messages that are stored
	Missing      int    // expected messages that are not stored
	Duplicated   int    // extra copies of messages
	Altered      int    // messages stored with another subject, header, data or sequence
	OutOfOrder   int    // messages stored after one that should come later
	Foreign      int    // messages that are stored but were never published
	Examples     []string
}

// OK reports whether nothing is wrong.
func (v Verdict) OK() bool {
	return v.Missing+v.Duplicated+v.Altered+v.OutOfOrder+v.Foreign == 0
}

// String formats the verdict as one line of counts, followed by examples of what is wrong.
func (v Verdict) String() string {
	demand := v.Demand
	if demand == "" {
		demand = "acknowledged"
	}
	s := fmt.Sprintf("%s: %s %d, found %d, missing %d, duplicated %d, altered %d, out of order %d, foreign %d",
		v.What, demand, v.Acknowledged, v.Found, v.Missing, v.Duplicated, v.Altered, v.OutOfOrder, v.Foreign)
	if len(v.Examples) > 0 {
		s += "\n  " + strings.Join(v.Examples, "\n  ")
	}
	return s
}

func (v *Verdict) wrong(counter *int, format string, args ...any) {
	*counter++
	if len(v.Examples) < 10 {
		v.Examples = append(v.Examples, fmt.Sprintf(format, args...))
	}
}

// Check compares a stream's messages, given in stream order, with the ledger. Every acknowledged
// publish must be there exactly once, unchanged, and under the acknowledged sequence. An
// unacknowledged publish may be there at most once. The messages of each publisher must be in the
// order in which it published them.
func (l *Ledger) Check(what string, held []Held) Verdict { return l.check(what, held, true) }

// CheckCopy is like Check, for a stream to which the messages were copied, such as the hub's. It
// does not compare sequences, because that stream has its own.
func (l *Ledger) CheckCopy(what string, held []Held) Verdict { return l.check(what, held, false) }

func (l *Ledger) check(what string, held []Held, sequences bool) Verdict {
	l.mu.Lock()
	defer l.mu.Unlock()
	v := Verdict{What: what, Acknowledged: l.acked}
	for _, a := range l.attempts {
		a.at = 0
	}
	latest := map[int]int{}
	for _, h := range held {
		a := l.attempts[h.Attempt]
		switch {
		case a == nil:
			v.wrong(&v.Foreign, "sequence %d holds %q, which was never published", h.Seq, h.Attempt)
			continue
		case a.at != 0:
			v.wrong(&v.Duplicated, "publish %s is there again at sequence %d", h.Attempt, h.Seq)
			continue
		}
		a.at = h.Seq
		switch {
		case a.sum != h.Sum:
			v.wrong(&v.Altered, "publish %s has other bytes at sequence %d", h.Attempt, h.Seq)
		case a.earlier != nil:
			v.wrong(&v.Duplicated, "publish %s is there at sequence %d although its acknowledgement called it a duplicate of %d", h.Attempt, h.Seq, a.seq)
		case sequences && a.acked && a.seq != h.Seq:
			v.wrong(&v.Altered, "publish %s was acknowledged with sequence %d and is at %d", h.Attempt, a.seq, h.Seq)
		}
		if a.number < latest[a.publisher] {
			v.wrong(&v.OutOfOrder, "publish %s is at sequence %d, after number %d of the same publisher", h.Attempt, h.Seq, latest[a.publisher])
		} else {
			latest[a.publisher] = a.number
		}
	}
	for id, a := range l.attempts {
		if !a.acked {
			continue
		}
		there := a.at != 0
		for _, e := range a.earlier {
			there = there || e.at != 0 && (!sequences || e.at == a.seq)
		}
		if there {
			v.Found++
		} else {
			v.wrong(&v.Missing, "publish %s was acknowledged with sequence %d and is not there", id, a.seq)
		}
	}
	return v
}

// Compare checks that the hub's stream holds exactly what the edge's stream holds: each message
// once, with the same bytes, in the edge's order.
func Compare(what string, edge, hub []Held) Verdict {
	v := Verdict{What: what, Demand: "held by the edge", Acknowledged: len(edge)}
	place := make(map[string]int, len(edge))
	for i, e := range edge {
		place[e.Attempt] = i
	}
	seen := make([]bool, len(edge))
	last := -1
	for _, h := range hub {
		i, ok := place[h.Attempt]
		switch {
		case !ok:
			v.wrong(&v.Foreign, "the hub holds %q at sequence %d, which the edge does not hold", h.Attempt, h.Seq)
			continue
		case seen[i]:
			v.wrong(&v.Duplicated, "the hub holds publish %s again at sequence %d", h.Attempt, h.Seq)
			continue
		}
		seen[i] = true
		v.Found++
		if edge[i].Sum != h.Sum {
			v.wrong(&v.Altered, "publish %s has other bytes at the hub's sequence %d", h.Attempt, h.Seq)
		}
		if i < last {
			v.wrong(&v.OutOfOrder, "the hub holds publish %s at sequence %d, after %s", h.Attempt, h.Seq, edge[last].Attempt)
		} else {
			last = i
		}
	}
	for i, e := range edge {
		if !seen[i] {
			v.wrong(&v.Missing, "publish %s, the edge's sequence %d, is not at the hub", e.Attempt, e.Seq)
		}
	}
	return v
}
