package sink

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/stream"
	"petiole/storage"
)

// This file reads the messages that a count selects, and adds them up.

const (
	// clockSlack is how far an edge's clock may be ahead before its time has a gap.
	clockSlack = time.Minute
	// scanBatch bounds the messages that one read passes, so that new rows need not wait long.
	scanBatch = 20_000
)

// cursor reads a stream in batches. It holds nothing of the stream between them.
type cursor struct {
	stream *jetstream.Stream
	next   uint64
	holes  uint64 // the sequences that it has passed without a message
}

// read passes messages up to the sequence last to visit, until that returns false. It skips control messages.
// A message is valid only during the call.
func (c *cursor) read(last uint64, visit func(*storage.Message) (more bool)) error {
	passed, more := 0, true
	err := c.stream.View(func(store storage.Store, _ sync.Locker) error {
		return store.Scan(c.next, func(m storage.Message) bool {
			if m.Seq > last {
				return false
			}
			c.holes += m.Seq - c.next
			c.next = m.Seq + 1
			passed++
			more = (stream.IsControl(m.Header, m.Data) || visit(&m)) && passed < scanBatch
			return more
		})
	})
	if err != nil {
		return fmt.Errorf("the count cannot read the stream: %w; see the stream in the status, and check the hub's disk", err)
	}
	if more && c.next <= last {
		c.holes, c.next = c.holes+last+1-c.next, last+1
	}
	return nil
}

// scan is one pass over the messages of a period. It reads on to the stream's end, because an edge may deliver weeks later.
type scan struct {
	cursor
	request *CountRequest
	matches func(edge string) bool
	matched map[string]bool // the answers of matches

	first   uint64
	trimmed time.Time // see [Count]
	front   uint64    // if trimmed is set, the messages that the stream has lost before first
	unnamed uint64
	tallies map[section]*RowTally
}

// section is the time of one edge from some instant on.
type section struct {
	edge  string
	since int64 // in Unix microseconds
}

// newScan finds the first sequence that may belong to the period, and reads no earlier message but one.
func newScan(st *jetstream.Stream, req *CountRequest, matches func(string) bool) (*scan, error) {
	s := &scan{
		request: req,
		matches: matches,
		matched: map[string]bool{},
		tallies: map[section]*RowTally{},
	}
	unused := replicaOf(st).unused()
	err := st.View(func(store storage.Store, _ sync.Locker) error {
		state := store.State()
		s.first = max(store.SeqAtTime(max(req.Since.Add(-clockSlack).Unix(), 0)*int64(time.Second)), 1)
		if state.Msgs > 0 && s.first > state.First {
			before, err := store.LoadLast(">", s.first-1) // the holes after it may belong to the period
			s.first = before.Seq + 1
			return err
		}
		lostUntil := time.Unix(0, cmp.Or(state.FirstTime, state.LastTime))
		s.first = max(s.first, state.First)
		if s.first > unused+1 && !lostUntil.Before(req.Since) {
			s.trimmed, s.front = lostUntil.UTC(), s.first-1-unused
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("the count cannot find the period in the stream: %w; repeat the command", err)
	}
	s.cursor = cursor{stream: st, next: s.first}
	return s, nil
}

// selects returns the tally of a message, or nil if the request leaves it out.
func (s *scan) selects(m *storage.Message) *RowTally {
	from := originOf(m.Header)
	at := completeness.Stamp(from.timeOf(m)) // as in its row
	if !s.request.Contains(at) {
		return nil
	}
	edge := text(from.exporter())
	matches, known := s.matched[edge]
	if !known {
		matches = s.matches(edge)
		s.matched[edge] = matches
	}
	if matches {
		return s.tally(edge, at)
	}
	if edge == "" {
		s.unnamed++
	}
	return nil
}

func (s *scan) tally(edge string, at time.Time) *RowTally {
	return s.request.tallyIn(s.tallies, edge, at)
}

// progress returns the state of a scan that ends with the sequence last.
func (s *scan) progress(last uint64) Count {
	return Count{Begun: true, Read: s.next - s.first, Total: max(last+1, s.next) - s.first}
}

func (s *scan) result() Count {
	c := Count{Begun: true, Done: true, Unnamed: s.unnamed, Holes: s.holes, Trimmed: s.trimmed}
	for _, t := range s.tallies {
		c.Tallies = append(c.Tallies, *t)
	}
	slices.SortFunc(c.Tallies, func(a, b RowTally) int {
		return cmp.Or(cmp.Compare(a.Edge, b.Edge), a.Since.Compare(b.Since))
	})
	return c
}

// StreamCounts counts messages without a table. Each request advances its count a little. The zero value is ready.
type StreamCounts struct {
	mu    sync.Mutex
	scans map[string]pausedScan // by the request's ID
}

type pausedScan struct {
	*scan
	since time.Time
}

// Count begins or continues a count of a stream. It returns nil unless this node leads the stream.
func (all *StreamCounts) Count(ctx context.Context, engine *jetstream.Engine, req CountRequest, matches func(edge string) bool) *Count {
	st, ok := engine.StreamOf(req.Account, req.Stream)
	if !ok || !st.Leading() {
		return nil
	}
	s, err := all.resume(st, &req, matches)
	for began := time.Now(); err == nil; {
		last := st.State().Last
		if s.next > last {
			c := s.result()
			c.Rewound = fleet.Later(st.Created(), restoredAt(st, engine.RestoredAt()))
			return &c
		}
		if time.Since(began) >= countPoll || ctx.Err() != nil {
			all.pause(s)
			return new(s.progress(last))
		}
		err = s.read(last, func(m *storage.Message) bool {
			if t := s.selects(m); t != nil {
				t.Messages++
			}
			return true
		})
	}
	return new(failedCount(err))
}

// resume takes a request's scan, or begins it.
func (all *StreamCounts) resume(st *jetstream.Stream, req *CountRequest, matches func(string) bool) (*scan, error) {
	if !req.Begun {
		return newScan(st, req, matches)
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	paused, ok := all.scans[req.ID]
	delete(all.scans, req.ID)
	if !ok || paused.stream != st {
		return nil, errors.New(interrupted)
	}
	return paused.scan, nil
}

// pause keeps a scan for its next request, and drops those whose commands have gone.
func (all *StreamCounts) pause(s *scan) {
	all.mu.Lock()
	defer all.mu.Unlock()
	maps.DeleteFunc(all.scans, func(_ string, p pausedScan) bool { return time.Since(p.since) > countLease })
	put(&all.scans, s.request.ID, pausedScan{s, time.Now()})
}
