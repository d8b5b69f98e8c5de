package watch

import (
	"fmt"
	"time"

	"petiole/internal/fleet/sources"
)

// List describes all sources, the failing ones first.
func (s *Set) List() sources.Listing { return s.list(false) }

// Forget removes the sources that match a pattern, and returns when that is durable.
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

func (s *Set) forget(pattern string, hidePrivate bool) (sources.Listing, error) {
	l, tables := s.visible(hidePrivate)
	for _, t := range tables {
		t.mu.Lock()
		l.Forgotten += t.core.Forget(pattern)
		t.summary = t.core.Summary()
		t.mu.Unlock()
		if err := s.save(t, true); err != nil {
			return l, fmt.Errorf("cannot store the sources of %s: %w; try again", t.to, err)
		}
	}
	return l, nil
}
