package multiraft

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"petiole/storage/replication"
)

// maxTailBatch bounds the size ([weight]) of the entries that [Tail.After] returns.
const maxTailBatch = 8 << 20

// ErrOutrun means that the log no longer has the entries that a [Tail] asks for.
var ErrOutrun = errors.New("the stream's writes have outrun the copy")

// Tail reads a replica's committed entries for a state machine outside the group. The replica keeps up to
// twice Options.Budget of unread entries in memory. Unlike a member, a tail never slows proposers down.
type Tail struct {
	g     *Group
	index uint64 // the entries above it are kept; guarded by g.mu
}

// Tail opens a tail that keeps all entries that the replica still has. The caller must close it.
func (g *Group) Tail() *Tail {
	g.mu.Lock()
	defer g.mu.Unlock()
	t := &Tail{g: g, index: g.store.before.index}
	g.tails = append(g.tails, t)
	return t
}

// Close releases the entries.
func (t *Tail) Close() {
	t.g.mu.Lock()
	defer t.g.mu.Unlock()
	t.g.tails = slices.DeleteFunc(t.g.tails, func(o *Tail) bool { return o == t })
}

// untailed is like unheld, for the tails.
func (g *Group) untailed(index uint64) uint64 {
	limit := index
	for _, t := range g.tails {
		if g.store.weight(t.index, g.store.last()) > 2*g.h.o.Budget {
			t.index = max(t.index, index) // a running snapshot may still end above it
		}
		limit = min(limit, t.index)
	}
	return limit
}

// Continues reports whether a state machine at this index can do without a snapshot.
func (t *Tail) Continues(index uint64) bool {
	t.g.mu.Lock()
	defer t.g.mu.Unlock()
	return index > 0 && t.g.store.before.index <= index && index <= t.g.commit
}

// After returns the next entries above index that the replica has applied, and whether it has more. It
// waits for one until ctx ends, which is no error.
func (t *Tail) After(ctx context.Context, index uint64) (entries []replication.Entry, more bool, err error) {
	g := t.g
	_ = g.await(ctx, func() bool { return min(g.applied, g.appliable) > index || !g.healthy() })
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case !g.healthy():
		return nil, false, ErrClosed
	case index < g.store.before.index:
		return nil, false, ErrOutrun
	}
	t.index = index
	span := g.store.span(index, min(g.applied, g.appliable))
	for i, s := range span {
		if i > 0 && s.sum-span[0].sum+weight(span[0].entry) > maxTailBatch {
			return entries, true, nil
		}
		e := replication.Entry{Index: s.entry.GetIndex()}
		if e.Commands, err = commands(s.entry); err != nil {
			return nil, false, fmt.Errorf("entry %d: %w", e.Index, err)
		}
		entries = append(entries, e)
	}
	return entries, false, nil
}

// ship sends a snapshot, and returns the index from which its receiver continues.
func (t *Tail) ship(c *chunks) (uint64, error) {
	g := t.g
	g.mu.Lock()
	applied, generation, healthy := g.applied, g.generation, g.healthy()
	if healthy {
		t.index = applied
		g.tasks++
	}
	g.mu.Unlock()
	if !healthy {
		return 0, ErrClosed
	}
	defer context.AfterFunc(g.ctx, func() { c.conn.Close() })()
	index, err := g.machine.Ship(g.ctx, c)
	g.endTask(func() {
		if err == nil && generation != g.generation {
			err = ErrClosed
		}
	})
	return max(index, applied), err // the entries between the two have no commands
}
