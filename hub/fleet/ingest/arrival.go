package ingest

import (
	"sync/atomic"
	"time"

	"petiole/internal/jetstream/command"
)

// writers describes the open exports to one stream.
type writers struct {
	names  map[string]map[string]int // the number of exports by the edge's name and device key; guarded by Targets.mu
	latest atomic.Pointer[string]    // the edge that proposed the latest batch
	newest atomic.Pointer[stamp]     // the latest batch with messages, which may not be applied yet
}

// stamp is the export of a batch, and the timestamp that its last message gets.
type stamp struct {
	export *exportKey
	time   int64
}

// add counts an export. It returns the device key of another edge of the same name, or "".
func (w *writers) add(r *request) (twin string) {
	if w.names[r.Name] == nil {
		w.names[r.Name] = map[string]int{}
	}
	w.names[r.Name][r.Edge]++
	for edge := range w.names[r.Name] {
		if edge != r.Edge && r.Name != "" {
			return edge
		}
	}
	return ""
}

func (w *writers) remove(r *request) {
	edges := w.names[r.Name]
	edges[r.Edge]--
	if edges[r.Edge] == 0 {
		delete(edges, r.Edge)
	}
	if len(edges) == 0 {
		delete(w.names, r.Name)
	}
}

// propose adds the arrival to a batch and proposes it. The caller holds t.writing.
func (t *target) propose(in *command.Ingest, done func(command.Position, error)) {
	in.Arrival = command.Arrival{Time: time.Now().UnixNano(), Shared: t.shared() || t.overtaken(in), Offered: t.offered()}
	if n := len(in.Msgs); n > 0 {
		t.writers.newest.Store(&stamp{&t.req.exportKey, in.Arrival.Timestamp(in.Msgs[n-1].Time)})
	}
	t.stream.Ingest(in, done)
	t.targets.o.Engine.Kick()
}

// shared reports whether another edge or the hub's clients also write to the stream. A revoked or
// replaced device does not count.
func (t *target) shared() bool {
	counts := func(edge string) bool {
		return edge != "" && edge != t.req.Edge && (t.targets.o.Revoked == nil || !t.targets.o.Revoked(edge))
	}
	latest := t.writers.latest.Swap(&t.req.Edge)
	switch {
	case counts(t.other):
	case latest != nil && counts(*latest): // that edge's first batch may not be applied yet
		t.other = *latest
	default:
		t.other = t.stream.FindSender(counts)
	}
	return t.other != "" || t.stream.Own()
}

// overtaken reports whether the batch is older than the stream's last message, and another export has
// filled the stream too: one of this edge, or of a revoked device. Timestamps never decrease, so the
// batch cannot keep its own. The mere position of another export does not suffice: an edge's stream
// leaves one whenever it is recreated.
func (t *target) overtaken(in *command.Ingest) bool {
	if len(in.Msgs) == 0 {
		return false
	}
	first, last := in.Msgs[0].Time, t.stream.State().LastTime
	if n := t.writers.newest.Load(); n != nil {
		if *n.export != t.req.exportKey && first < n.time {
			return true
		}
		last = max(last, n.time)
	}
	if first >= last {
		return false
	}
	for uid, other := range t.stream.StoredOf(t.req.Edge) {
		if uid != t.req.UID && other.Msgs > 0 {
			return true
		}
	}
	return t.stream.FindSender(func(edge string) bool { return edge != t.req.Edge }) != ""
}
