// Package watch drives the tables of package sources at an edge. It feeds them from the exports, judges and
// stores them, and lists them for commands and for the hub.
package watch

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/rule"
	"petiole/internal/fleet/sources"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/nats/access/accounts"
	"petiole/sync/export"
)

const (
	// keyPrefix begins the tables' keys in the StateStore. By itself it is the key of their list.
	keyPrefix = "sources/"

	judgeEvery = 5 * time.Second
	// The least time between two writes of a table, because the disk may be cheap flash.
	saveNews     = time.Minute - judgeEvery
	saveProgress = time.Hour
)

// Set has the tables of an edge's exports.
type Set struct {
	states export.StateStore
	log    *slog.Logger
	tables []*table

	saving lifecycle.Lock // orders the writes, and guards what follows
	closed bool
}

// table is a [sources.Table] with its feeds: one for each local stream that the export reads.
type table struct {
	key, to string
	feeds   []*Feed

	// Set.saving guards these.
	saved  time.Time
	failed bool // the last write

	mu      sync.Mutex
	core    *sources.Table
	summary *sources.Summary
}

// NewSet returns an empty set. Call Add for each export, and then Load.
func NewSet(states export.StateStore, log *slog.Logger) *Set { return &Set{states: states, log: log} }

// Add returns the feed of an export, or nil if that has neither a rule nor expect_each.
func (s *Set) Add(x Export) *Feed {
	if x.Reduce == "" && x.ExpectEach == "" {
		return nil
	}
	to, _ := plan.CutRawRow(x.To)
	key := keyPrefix + cmp.Or(x.Account, accounts.Global) + "/" + to + "/" + x.Stream
	i := slices.IndexFunc(s.tables, func(t *table) bool { return t.key == key })
	if i < 0 {
		r, _ := rule.Parse(x.Reduce) // nil without a rule; the reducer reports a bad one
		i, s.tables = len(s.tables), append(s.tables, &table{key: key, to: to, core: sources.New(x.ExpectEach.Value(), r)})
	}
	f := &Feed{export: x, table: s.tables[i]}
	f.table.feeds = append(f.table.feeds, f)
	return f
}

// Load reads the stored tables, and deletes those of former exports. No failure stops an export.
func (s *Set) Load() {
	var keys []string
	for _, t := range s.tables {
		stored, err := s.states.Get(t.key)
		if err == nil && stored != nil {
			err = t.core.Load(stored)
		}
		if err != nil {
			s.log.Warn("cannot read the stored sources of an export, so the edge learns them again; check that `edge sources` lists all machines", "to", t.to, "err", err)
		}
		t.core.Retain(t.takes)
		t.judge(time.Now())
		keys = append(keys, t.key)
	}
	if err := s.keepOnly(keys); err != nil {
		s.log.Warn("cannot delete the stored sources of former exports; the next start tries again", "err", err)
	}
}

func (s *Set) keepOnly(keys []string) error {
	var former []string
	if list, err := s.states.Get(keyPrefix); err == nil {
		_ = json.Unmarshal(list, &former) // a missing or damaged list is replaced
	}
	if slices.Equal(former, keys) {
		return nil
	}
	for _, key := range former {
		if slices.Contains(keys, key) {
			continue
		}
		if err := s.states.Put(key, nil); err != nil {
			return err
		}
	}
	list, _ := json.Marshal(keys) // strings always encode
	return s.states.Put(keyPrefix, list)
}

func (t *table) takes(subj string) bool {
	return slices.ContainsFunc(t.feeds, func(f *Feed) bool { return f.export.Stream != "" || subject.In(f.export.Subjects, subj) })
}

// Run judges and stores the tables until ctx ends.
func (s *Set) Run(ctx context.Context) {
	for len(s.tables) > 0 && retry.Sleep(ctx, judgeEvery) {
		for _, t := range s.tables {
			horizon := time.Now()
			for _, f := range t.feeds {
				horizon = f.catchUp(ctx, horizon)
			}
			t.judge(horizon)
			_ = s.save(t, false) // save logs the error, and tries again
		}
	}
}

func (t *table) judge(horizon time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.core.Judge(time.Now(), horizon)
	t.summary = t.core.Summary()
}

// Close stores the tables for the last time.
func (s *Set) Close() {
	for _, t := range s.tables {
		_ = s.save(t, true) // save logs the error
	}
	s.saving.Lock()
	defer s.saving.Unlock()
	s.closed = true
}

// save stores a table that has changed, at once or when that is due.
func (s *Set) save(t *table, atOnce bool) error {
	s.saving.Lock()
	defer s.saving.Unlock()
	if s.closed {
		return errors.New("the link restarts")
	}
	stored := t.encodeIfDue(atOnce)
	if stored == nil {
		return nil
	}
	err := s.states.Put(t.key, stored)
	if err != nil && !t.failed {
		s.log.Warn("the sources of an export are not saved, so a restart would forget the new ones; check the disk", "to", t.to, "err", err)
	}
	t.saved, t.failed = time.Now(), err != nil
	return err
}

func (t *table) encodeIfDue(atOnce bool) []byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	pause := saveProgress
	switch change := t.core.Unsaved(); {
	case change == sources.News, t.failed:
		pause = saveNews
	case change == sources.None:
		return nil
	}
	if !atOnce && time.Since(t.saved) < pause {
		return nil
	}
	return t.core.Encode()
}
