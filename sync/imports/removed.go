package imports

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/jetstream"
)

// An import that leaves the settings is deleted, and its unprocessed messages with it. Their number
// is stored outside the stream, with the recent losses of its rebuilds, and shown for a day.

// StateStore keeps small values across restarts.
type StateStore interface {
	// Get returns nil if the key has no value.
	Get(key string) ([]byte, error)
	// Put returns when the value is durable.
	Put(key string, value []byte) error
}

const removedKey = "removed-imports"

// removal is an import that was deleted with unprocessed messages.
type removal struct {
	Stream string    `json:"stream"`
	UID    string    `json:"uid"`
	Lost   uint64    `json:"lost"`
	At     time.Time `json:"at"`
	// Unheard is set until the edge has had a link. The day then begins again.
	Unheard bool `json:"unheard,omitempty"`
}

// Removals lists the imports that were deleted with unprocessed messages.
type Removals []removal

// Unsaved returns the removals of a closed Edge if a full disk has not taken them, or nil.
func (e *Edge) Unsaved() Removals {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.unsaved {
		return nil
	}
	return slices.Clone(e.removals)
}

func (r *removal) shown(now time.Time) bool { return r.Unheard || now.Sub(r.At).Abs() < lossShown }

// loadRemovals reads the removals of earlier runs.
func (e *Edge) loadRemovals() {
	e.removals, e.unsaved = e.o.Unsaved, e.o.Unsaved != nil
	if e.unsaved || e.o.States == nil {
		return
	}
	b, err := e.o.States.Get(removedKey)
	if err == nil && b != nil {
		err = json.Unmarshal(b, &e.removals)
	}
	if err != nil {
		e.o.Log.Error("cannot read the losses of removed imports; the log of their removal has them", "err", err)
	}
}

// noteRemoval records the loss before st is deleted, so that a crash cannot hide it. A failed write
// does not stop the deletion, which may be the remedy for a full disk.
func (e *Edge) noteRemoval(st *jetstream.Stream, lost uint64) {
	now := time.Now()
	r := removal{
		Stream:  st.SharedConfig().NameAtHub(),
		UID:     fmt.Sprintf("%x", st.UID()),
		Lost:    lost,
		At:      fleet.Second(now),
		Unheard: true,
	}
	e.mu.Lock()
	outdated := func(o removal) bool { return o.UID == r.UID || !o.shown(now) }
	e.removals = append(slices.DeleteFunc(e.removals, outdated), r)
	e.unsaved = true
	e.mu.Unlock()
	e.saveRemovals()
}

// saveRemovals stores the removals if they have changed, and reports whether they are stored.
func (e *Edge) saveRemovals() bool {
	e.mu.Lock()
	for i := range e.removals {
		if r := &e.removals[i]; r.Unheard && e.link != nil {
			r.At = fleet.Second(time.Now())
			r.Unheard = false
			e.unsaved = true
		}
	}
	list, unsaved := slices.Clone(e.removals), e.unsaved
	e.mu.Unlock()
	if !unsaved || e.o.States == nil {
		return true
	}
	err := e.o.Engine.WithReserve(func() error { return e.o.States.Put(removedKey, mustJSON(list)) })
	e.mu.Lock()
	warn := err != nil && !e.failing
	e.unsaved, e.failing = err != nil, err != nil
	e.mu.Unlock()
	if warn {
		e.o.Log.Warn("the losses of removed imports are not saved; trying again", "err", err)
	}
	return err == nil
}

// withRemovals adds the losses of removed imports to the status of the configured ones.
func (e *Edge) withRemovals(list []Status) []Status {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, r := range e.removals {
		if !r.shown(time.Now()) {
			continue
		}
		if i := slices.IndexFunc(list, func(s Status) bool { return s.Stream == r.Stream }); i >= 0 {
			list[i].Lost += r.Lost
			list[i].LostAt = r.At
		} else {
			list = append(list, Status{Stream: r.Stream, State: Removed, Lost: r.Lost, LostAt: r.At})
		}
	}
	return list
}
