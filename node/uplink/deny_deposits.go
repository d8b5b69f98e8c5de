package uplink

import (
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/mqttsession"
	"petiole/storage"
	"petiole/storage/metadb"
)

// The place of the deposits in the meta database.
const depositsBucket, depositsKey = "deny", "deposits"

// A purge sends no signal, so the edge looks at the deposits whose cause has ended. The first look comes
// soon, because until then permitted messages count as copies.
const firstSweep, sweepEvery = 50 * time.Millisecond, 2 * time.Second

// deposits remembers where copies of denied messages may be stored. It is not safe for concurrent use.
type deposits struct {
	engine *jetstream.Engine
	log    *slog.Logger

	list, saved []plan.Deposit
	failing     bool // the last write has failed
	// through has the last sequence that a copy can have, for the ended deposits in streams. So one purge
	// is enough, although permitted messages keep coming.
	through map[plan.Deposit]uint64
	fresh   bool // the list has changed since the last sweep
}

func loadDeposits(engine *jetstream.Engine, log *slog.Logger) *deposits {
	d := &deposits{engine: engine, log: log, through: map[plan.Deposit]uint64{}}
	doc, err := engine.Meta().Get(depositsBucket, depositsKey)
	if err == nil {
		err = json.Unmarshal(doc, &d.saved)
	}
	if err != nil && !errors.Is(err, storage.ErrNotFound) {
		log.Error("the list of denied messages' copies cannot be read, so those of removed mappings may reach the hub; purge them", "err", err)
	}
	d.list = d.saved
	return d
}

// set replaces and saves the list. It reports whether a sweep must follow.
func (d *deposits) set(list []plan.Deposit) bool {
	d.list = list
	maps.DeleteFunc(d.through, func(ended plan.Deposit, _ uint64) bool { return !slices.Contains(list, ended) })
	var err error
	if !slices.Equal(list, d.saved) {
		doc, _ := json.Marshal(list) // cannot fail: only strings and numbers
		if err = d.engine.Meta().Put(depositsBucket, metadb.KV{Key: depositsKey, Value: doc}); err == nil {
			d.saved, d.fresh = list, true
		} else if !d.failing && !errors.Is(err, storage.ErrClosed) {
			d.log.Warn("the list of denied messages' copies is not saved yet, so a restart would forget those of removed mappings", "err", err)
		}
	}
	d.failing = err != nil
	return d.failing || slices.ContainsFunc(list, func(at plan.Deposit) bool { return at.Ended })
}

func (d *deposits) untilSweep() time.Duration {
	if d.fresh {
		return firstSweep
	}
	return sweepEvery
}

// sweep removes the ended deposits that have no messages. One that cannot be read stays.
func (d *deposits) sweep() {
	d.fresh = false
	d.list = slices.DeleteFunc(slices.Clone(d.list), func(at plan.Deposit) bool {
		if at.Stream == "" {
			return at.Ended && !d.isRetained(at)
		}
		return at.Ended && !d.isStored(at)
	})
}

func (d *deposits) isStored(at plan.Deposit) (found bool) {
	st, ok := d.engine.StreamOf(at.Account, at.Stream)
	if !ok {
		_, offline := d.engine.OfflineSpec(at.Account, at.Stream)
		return offline
	}
	through, known := d.through[at]
	if !known {
		if d.engine.AwaitApplied() != nil { // the last copies may still be in the log
			return true
		}
		through = st.State().Last
	}
	err := st.View(func(store storage.Store, _ sync.Locker) error {
		store.Subjects(at.Bound(), func(subj string, s storage.SubjectState) bool {
			found = s.First <= through && at.Has(subj)
			return !found
		})
		return nil
	})
	delete(d.through, at)
	if found && !st.SharedConfig().IsCopy() { // a mirror or a source may still get old copies
		d.through[at] = through
	}
	return found || err != nil
}

func (d *deposits) isRetained(at plan.Deposit) bool {
	for q := (&mqttsession.RetainedQuery{Subjects: []string{at.Bound()}, Max: 16}); q != nil; {
		page, err := d.engine.ReadRetained(at.Account, *q)
		if err != nil || slices.ContainsFunc(page.Messages, func(m mqttsession.RetainedMessage) bool { return at.Has(m.Subject) }) {
			return true
		}
		q = page.Next
	}
	return false
}
