package linktest

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"petiole/internal/jetstream/exportdata"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/testkit/testwait"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/transfer"
)

// Targets holds a hub's streams in memory. A test can pass it to a restarted hub, so it plays the role
// of the disk.
type Targets struct {
	sync.Mutex
	Streams map[string]*HubStream
	Delay   time.Duration // how long storing each batch takes
	Fail    *frame.Error  // if set, every batch fails with this error
	stored  chan struct{} // closed and replaced whenever something is stored
	After   func(n int)   // if set, called after each batch with the stream's message count
}

// HubStream is one stream of [Targets].
type HubStream struct {
	Msgs      []exportdata.Msg // as stored; Seq is the edge's sequence
	Gaps      []exportdata.Gap
	Positions map[string]*frame.Position
}

// NewTargets returns empty targets. Lock them to use their fields while a hub runs.
func NewTargets() *Targets {
	return &Targets{Streams: map[string]*HubStream{}, stored: make(chan struct{})}
}

func (ts *Targets) stream(name string) *HubStream {
	h := ts.Streams[name]
	if h == nil {
		h = &HubStream{Positions: map[string]*frame.Position{}}
		ts.Streams[name] = h
	}
	return h
}

type memTarget struct {
	nested bool
	s      *Targets
	name   string
	key    string
	uid    exportdata.UID
	slots  chan struct{} // semaphore with one element for each batch in progress
	last   chan struct{} // closed when the latest batch is done
}

// Open implements [transfer.Targets].
func (ts *Targets) Open(_ context.Context, id *auth.Identity, o *frame.Offer) (transfer.Target, error) {
	if !id.MayWrite(o.To) {
		return nil, &frame.Error{Code: frame.CodeDenied, Text: "user " + id.User + " may not write stream " + o.To}
	}
	t := &memTarget{s: ts, name: accounts.Label(id.Account, o.To), key: id.EdgeID + o.UID.String(), uid: o.UID, nested: o.Nested, slots: make(chan struct{}, 64)}
	return t, nil
}

func (t *memTarget) Position() (frame.Position, bool) {
	t.s.Lock()
	defer t.s.Unlock()
	p := t.s.stream(t.name).Positions[t.key]
	var pos frame.Position
	if p != nil {
		pos = *p
	}
	if t.nested { // an Accept has flags only behind a list of other streams
		pos.Nested, pos.Others = true, []frame.OtherStream{}
	}
	return pos, p != nil
}

func (t *memTarget) Ingest(ctx context.Context, b *frame.Batch, done func(frame.Position, error)) error {
	select {
	case t.slots <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	b = cloneBatch(b)
	previous, finished := t.last, make(chan struct{})
	t.last = finished
	go func() {
		if previous != nil {
			<-previous
		}
		done(t.apply(b))
		close(finished)
		<-t.slots
	}()
	return nil
}

// Close may run concurrently with Ingest, when an export is offered again.
func cloneBatch(b *frame.Batch) *frame.Batch {
	c := *b
	c.Gaps, c.Msgs = slices.Clone(b.Gaps), slices.Clone(b.Msgs)
	for i := range c.Msgs {
		m := &c.Msgs[i]
		m.Header, m.Data = slices.Clone(m.Header), slices.Clone(m.Data)
	}
	return &c
}

func (t *memTarget) Close() {}

func (t *memTarget) apply(b *frame.Batch) (frame.Position, error) {
	t.s.Lock()
	delay := t.s.Delay
	t.s.Unlock()
	time.Sleep(delay)
	t.s.Lock()
	defer t.s.Unlock()
	if t.s.Fail != nil {
		return frame.Position{}, t.s.Fail
	}
	h := t.s.stream(t.name)
	p := h.Positions[t.key]
	switch {
	case p != nil && b.Incarnation < p.Incarnation:
		return *p, &frame.Error{Code: frame.CodeStale, Text: "stale"}
	case p != nil && b.Incarnation == p.Incarnation:
		switch {
		case b.Through <= p.Through:
			return *p, nil
		case b.First != p.Through+1:
			return *p, &frame.Error{Code: frame.CodeOrder, Text: "out of order"}
		case b.Prev != p.Chain:
			return *p, &frame.Error{Code: frame.CodeDiverged, Text: "diverged"}
		}
	case b.First != b.Base || b.Prev != exportdata.Seed(t.uid, b.Incarnation, b.Base):
		return frame.Position{}, &frame.Error{Code: frame.CodeOrder, Text: "not at base"}
	}
	n := frame.Position{Incarnation: b.Incarnation, Through: b.Through, Chain: b.Chain}
	if p != nil {
		n.Gaps, n.Msgs = p.Gaps, p.Msgs
		if p.Incarnation == b.Incarnation {
			n.History = append(n.History, p.History[max(0, len(p.History)-31):]...)
		}
		n.Past = p.Past
		if p.Incarnation != b.Incarnation {
			n.Past = append(slices.Clone(n.Past), frame.IncarnationEnd{Incarnation: p.Incarnation, Through: p.Through})
		}
	}
	n.History = append(n.History, exportdata.ChainPoint{Through: b.Through, Chain: b.Chain})
	for _, m := range b.Msgs {
		m.Data = append([]byte(nil), m.Data...)
		m.Header = append([]byte(nil), m.Header...)
		h.Msgs = append(h.Msgs, m)
		n.Msgs++
	}
	for _, g := range b.Gaps {
		h.Gaps = append(h.Gaps, g)
		n.Gaps += g.Last - g.First + 1
	}
	h.Positions[t.key] = &n
	if t.s.After != nil {
		t.s.After(len(h.Msgs))
	}
	close(t.s.stored)
	t.s.stored = make(chan struct{})
	return n, nil
}

// Seqs returns the sequences stored in the hub's stream, in order.
func (ts *Targets) Seqs(name string) []uint64 {
	ts.Lock()
	defer ts.Unlock()
	var out []uint64
	for _, m := range ts.stream(name).Msgs {
		out = append(out, m.Seq)
	}
	return out
}

// Count returns the number of messages in a stream.
func (ts *Targets) Count(name string) int {
	ts.Lock()
	defer ts.Unlock()
	return len(ts.stream(name).Msgs)
}

// wait waits until the stream satisfies ok.
func (ts *Targets) wait(t *testing.T, what, name string, ok func(h *HubStream) bool) {
	t.Helper()
	deadline := time.After(testwait.Patience)
	for {
		ts.Lock()
		h := ts.stream(name)
		good, n, ch := ok(h), len(h.Msgs), ts.stored
		ts.Unlock()
		if good {
			return
		}
		select {
		case <-ch:
		case <-deadline:
			t.Fatalf("%s: not within %v; stream %s holds %d messages", what, testwait.Patience, name, n)
		}
	}
}

// WaitCount waits until a stream holds n messages.
func (ts *Targets) WaitCount(t *testing.T, name string, n int) {
	t.Helper()
	ts.wait(t, fmt.Sprintf("%d messages", n), name, func(h *HubStream) bool { return len(h.Msgs) >= n })
}

// InOrder checks that seqs holds the sequences from first to last, each once and in order.
func InOrder(t *testing.T, seqs []uint64, first, last uint64) {
	t.Helper()
	want := first
	for i, q := range seqs {
		if q != want {
			t.Fatalf("message %d at the hub has sequence %d, want %d", i, q, want)
		}
		want++
	}
	if want != last+1 {
		t.Fatalf("hub's stream ends at %d, want %d", want-1, last)
	}
}
