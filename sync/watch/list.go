package watch

import (
	"cmp"
	"fmt"
	"sync/atomic"
	"time"

	"petiole/internal/fleet/sources"
)

// List describes all sources, the failing ones first.
func (s *Set) List() sources.Listing { return s.list(false) }

// Forget removes the sources that match a pattern, ends their held values, and returns when that is durable.
func (s *Set) Forget(pattern string) (sources.Listing, error) { return s.forget(pattern, false) }

// visible returns an empty listing, and the tables that a request may use.
func (s *Set) visible(hidePrivate bool) (l sources.Listing, tables []*table) {
	l = sources.Listing{Time: time.Now().Truncate(time.Second).UTC(), Sources: []sources.Row{}}
	for _, t := range s.tables {
		if hidePrivate && t.core.Private() {
			l.Private = append(l.Private, t.to)
		} else {
			tables = append(tables, t)
		}
	}
	return l, tables
}

func (s *Set) list(hidePrivate bool) sources.Listing {
	l, tables := s.visible(hidePrivate)
	for _, t := range tables {
		t.mu.Lock()
		l.Sources = append(l.Sources, t.core.Rows(t.to)...)
		t.mu.Unlock()
	}
	sources.Sort(l.Sources)
	return l
}

// endHolds ends the held values of the sources that a pattern selects. It returns 1 if the rule has had any of them,
// because a restart drops a source that is still learning, but not its values.
func (t *table) endHolds(pattern string) (held int, err error) {
	t.mu.Lock()
	stopped := t.core.Stopped(pattern)
	t.mu.Unlock()
	var found atomic.Int32
	for _, f := range t.feeds {
		err = cmp.Or(err, f.export.EndHolds(func(subject, key, tag string) bool {
			selected := stopped(subject, key, tag)
			if selected {
				found.Store(1)
			}
			return selected
		}))
	}
	return int(found.Load()), err
}

func (s *Set) forget(pattern string, hidePrivate bool) (sources.Listing, error) {
	l, tables := s.visible(hidePrivate)
	for _, t := range tables {
		held, err := t.endHolds(pattern)
		if err != nil {
			return l, fmt.Errorf("cannot end the held values of %s: %w; try again", t.to, err)
		}
		t.mu.Lock()
		l.Forgotten += max(t.core.Forget(pattern), held)
		t.summary = t.core.Summary()
		t.mu.Unlock()
		if err := s.save(t, true); err != nil {
			return l, fmt.Errorf("cannot store the sources of %s: %w; try again", t.to, err)
		}
	}
	return l, nil
}
