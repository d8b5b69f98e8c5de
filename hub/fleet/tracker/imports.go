package tracker

import (
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/jetstream"
	"petiole/storage"
)

// The tracker remembers how far each import has come, and counts the later messages in the hub's
// stream. So it knows what an edge lacks while the edge is offline or its import fails.

const (
	// importGrace is how long a connected edge may omit an import before the tracker forgets that
	// import. An edge omits its imports for a moment after it connects, and between two attempts.
	importGrace = 10 * time.Second
	// countPause limits the work of counting: after a count, the tracker pauses this many times as
	// long as the count took.
	countPause = 10
)

// Position says how far an import has come in a stream of the hub.
type Position struct {
	Account string `json:"account"`
	Stream  string `json:"stream"`
	Filter  string `json:"filter,omitempty"` // a subject; empty selects all messages
	Through uint64 `json:"through"`
	// Left, if set, counts only what a replaced computer at this position has left undelivered.
	Left Leftover `json:"left,omitzero"`
}

func positionOf(account string, im *fleet.Import) Position {
	return Position{Account: account, Stream: im.Stream, Filter: im.Selection().Subject(), Through: im.Through}
}

// Backlog describes the messages after a position.
type Backlog struct {
	Position
	Msgs   uint64    `json:"msgs"`
	Oldest time.Time `json:"oldest,omitzero"`
	// First and Last are set for a position with Left, if the stream has any of those messages.
	First uint64 `json:"first,omitempty"`
	Last  uint64 `json:"last,omitempty"`
}

// Count returns the backlogs after the positions. It omits streams that the engine does not lead or
// cannot read.
func Count(e *jetstream.Engine, positions []Position) (led []Backlog) {
	for _, p := range positions {
		st, ok := e.StreamOf(p.Account, p.Stream)
		if !ok || !st.Leading() {
			continue
		}
		b, from := Backlog{Position: p}, p.Through+1
		if last := st.State().Last; p.Through == last && p.Left.Pending == 0 { // do not open the files of an idle stream
			led = append(led, b)
			continue
		} else if p.Through > last { // the stream was restored, so the edge will read it again
			from = 1
		}
		var filter storage.Filter
		if p.Filter != "" {
			filter.Patterns = []string{p.Filter}
		}
		if st.View(func(store storage.Store, _ sync.Locker) error {
			if p.Left.Until != 0 {
				return b.countLeft(store, filter, from)
			}
			b.Msgs = store.NumPending(filter, from)
			if b.Msgs == 0 {
				return nil
			}
			m, err := store.LoadNext(filter, from)
			b.Oldest = time.Unix(0, m.Time)
			return err
		}) == nil {
			led = append(led, b)
		}
	}
	return led
}

// mergeImports completes the imports of a connected edge with what the tracker knew before.
// It gives is a copy of its list, which later steps may change.
func (e *entry) mergeImports(now time.Time, is *fleet.Edge) {
	is.Imports = slices.Clone(is.Imports)
	omitted := map[string]time.Time{}
	for _, had := range e.edge.Imports {
		e.noteRewind(&had, is.Import(had.Stream))
		if im := is.Import(had.Stream); im != nil {
			im.Began = had.Began
		}
		switch im := is.Import(had.Stream); {
		case im == nil && had.Removed: // see rememberLosses
		case im == nil:
			since := now
			if t, ok := e.omitted[had.Stream]; ok && is.Connected.Equal(e.edge.Connected) {
				since = t
			}
			if now.Sub(since) < importGrace {
				is.Imports, omitted[had.Stream] = append(is.Imports, had), since
			}
		case !im.Current && !im.Removed && im.Filter == had.Filter:
			if im.Through == 0 && !im.Building { // only the edge's report lists this import, and that has no position
				im.Through = had.Through
			}
			im.Oldest = had.Oldest
			if im.Through == had.Through {
				im.Lacks = max(im.Lacks, had.Lacks)
			}
		}
	}
	e.omitted = omitted
	for i := range is.Imports {
		if im := &is.Imports[i]; im.Through == 0 && !im.Removed {
			im.Watched = now.Round(0)
			if had := e.edge.Import(im.Stream); had != nil && had.Filter == im.Filter && !had.Watched.IsZero() {
				im.Watched = had.Watched
			}
		}
	}
	slices.SortFunc(is.Imports, byStream)
}

func byStream(a, b fleet.Import) int { return strings.Compare(a.Stream, b.Stream) }

// needsCount reports whether an import's backlog must be counted. A connection can prove that it has none.
func (e *entry) needsCount(im fleet.Import) bool {
	provenCurrent := e.edge.Online && im.Current
	return !e.gone && !im.Removed && !provenCurrent
}

// eachUncounted calls fn for each import that needs a count. fn may change the import.
func (t *Tracker) eachUncounted(fn func(*entry, *fleet.Import, Position)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, e := range t.edges {
		if !slices.ContainsFunc(e.edge.Imports, e.needsCount) {
			continue
		}
		e.edge.Imports = slices.Clone(e.edge.Imports) // earlier reports share the slice
		for i := range e.edge.Imports {
			im := &e.edge.Imports[i]
			if !e.needsCount(*im) {
				continue
			}
			p := positionOf(id.account, im)
			if !e.edge.Online {
				if created, restored, exists := t.lifeOf(id.account, im.Stream); !exists {
					im.Current = false
				} else if created.After(e.edge.Seen) { // the edge has an earlier stream of that name
					p.Through = 0
				} else if restored.After(e.edge.Seen) { // the edge may have changes that the backup lacks
					im.Current = false
				}
			}
			fn(e, im, p)
		}
	}
}

// countImports updates what the imports lack. It counts once for all edges at the same position.
// The caller holds t.writing.
func (t *Tracker) countImports(now time.Time) {
	if now.Before(t.nextCount) {
		return
	}
	positions := map[Position]bool{}
	t.eachUncounted(func(_ *entry, _ *fleet.Import, p Position) { positions[p] = true })
	if len(positions) == 0 {
		return
	}
	start, backlogs := time.Now(), map[Position]Backlog{}
	for _, backlog := range t.o.Count(slices.Collect(maps.Keys(positions))) {
		backlogs[backlog.Position] = backlog
	}
	t.nextCount = now.Add(countPause * time.Since(start))
	delivers := t.delivering()
	t.eachUncounted(func(e *entry, im *fleet.Import, p Position) {
		backlog, ok := backlogs[p]
		if !ok {
			return
		}
		if im.Filter != "" && delivers.has(e, im) {
			e.loseRemoved(now, im, backlog, t.relievedAt(delivers[e.edge.ID], e, im.Stream))
		}
		// A newer value may have replaced the oldest message that the import lacks. So keep the
		// earlier time until the import advances.
		stuck := !e.edge.Online || e.counted[im.Stream] == p.Through
		caughtUp := backlog.Msgs == 0 && e.edge.Online
		older := backlog.Msgs > 0 && backlog.Oldest.Before(im.Oldest)
		if im.Oldest.IsZero() || !stuck || caughtUp || older {
			im.Oldest = backlog.Oldest
		}
		// Only the edge can confirm that it has caught up. The messages that it lacks may have been
		// removed since, and one of them may have deleted a key.
		im.Lacks = backlog.Msgs
		if !e.edge.Online {
			im.Current = im.Current && im.Lacks == 0 && p.Through == im.Through && !im.Building && im.Error == ""
		}
		if e.counted == nil || len(e.counted) > len(e.edge.Imports) {
			e.counted = map[string]uint64{}
		}
		e.counted[im.Stream] = p.Through
	})
}

// importsDue returns the urgency of writing an edge's record because of its imports. stopping is
// true for the hub's last write.
func importsDue(had, is *fleet.Edge, since time.Duration, stopping bool) (how int) {
	if len(had.Imports) != len(is.Imports) {
		return soon
	}
	for i := range is.Imports {
		a, b := &had.Imports[i], &is.Imports[i]
		consumed := a.Pending != b.Pending || !reflect.DeepEqual(a.Read, b.Read)
		moved := a.Through != b.Through || a.Lacks != b.Lacks || consumed || a.Current != b.Current
		switch {
		case a.Selection() != b.Selection(), a.Removed != b.Removed, a.Building != b.Building,
			a.Error != b.Error, a.Lost != b.Lost,
			b.Through < a.Through, a.Read.First != b.Read.First,
			!a.Began.Equal(b.Began),
			a.Current != b.Current && !is.Online, moved && stopping: // a connected edge is behind for a moment at each change
			return soon
		case moved && since >= countEvery:
			how = sometime
		}
	}
	return how
}

// lifeOf returns when a stream of any cluster was created and restored. An unknown time is zero.
func (t *Tracker) lifeOf(account, stream string) (created, restored time.Time, exists bool) {
	created = t.created(account, stream)
	if created.IsZero() && t.o.RemoteCreated != nil {
		created, exists = t.o.RemoteCreated(account, stream)
		if exists {
			return created, time.Time{}, true
		}
		created = t.created(account, stream) // it may have moved here meanwhile
	}
	return created, t.o.Engine.RestoredAt(), !created.IsZero()
}

// created calls [Options.Created], or its default.
func (t *Tracker) created(account, stream string) time.Time {
	if t.o.Created != nil {
		return t.o.Created(account, stream)
	}
	if st, ok := t.o.Engine.StreamOf(account, stream); ok {
		return st.Created()
	}
	return time.Time{}
}
