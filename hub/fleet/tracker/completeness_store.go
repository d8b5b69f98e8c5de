package tracker

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"petiole/internal/fleet/completeness"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
)

// CompletenessStream is the stream of the completeness logs' bucket. It is in the global account, and has the completeness logs of all accounts.
const CompletenessStream = "KV_" + api.CompletenessBucket

const (
	// progressEvery is how often a completeness log is saved whose watermarks have merely advanced.
	progressEvery = time.Hour
	// logRate, in bytes per second, saves the completeness logs of 2,000 edges within a minute after they all lose their links.
	logRate = 96 << 10
)

// logStore knows what the bucket has.
type logStore struct {
	buckets Buckets
	budget  *rate.Limiter
	written map[*completeness.Log]time.Time // has every completeness log; zero if it was never saved
}

// logKey returns the key of a completeness log's record.
func logKey(n completeness.Name) string {
	return fmt.Sprintf("%.16x", sha256.Sum256(fmt.Appendf(nil, "%q %q %q", n.Account, n.Stream, n.Edge)))
}

// load reads the completeness logs. One that is lost begins again, with an unknown past.
func (bs *completenessLogs) load(now time.Time) {
	bs.store = logStore{bs.o.Buckets, rate.NewLimiter(logRate, writeBurst), map[*completeness.Log]time.Time{}}
	if bs.o.Buckets == nil {
		bs.store.buckets = localBuckets{bs.t.o.Engine, CompletenessStream, map[string]*jetstream.Stream{}}
	}
	all, err := bs.store.buckets.Read()
	for _, r := range all[accounts.Global] {
		var was completeness.Log
		if damage := json.Unmarshal(r.Value, &was); damage != nil {
			err = damage
			continue
		}
		b := bs.add(shopOf(was.Name), was.Stream)
		*b, bs.store.written[b] = was, now
	}
	if err != nil {
		bs.t.log.Warn("cannot read some completeness logs, so their earlier periods are unknown", "bucket", api.CompletenessBucket, "error", err)
	}
}

// save writes the completeness logs that are due, or all that have changed. It reports whether that has succeeded.
// The caller holds Tracker.writing.
func (bs *completenessLogs) save(now time.Time, all bool) bool {
	if !bs.kept() {
		return false
	}
	if bs.store.buckets.Deleted() {
		bs.unsaved(nil)
	}
	for due := bs.due(now, all); len(due) > 0; {
		records := bs.encode(now, due, all)
		if len(records) == 0 {
			return false
		}
		batch := due[:len(records)]
		due = due[len(records):]
		err := bs.store.buckets.Write(accounts.Global, records)
		bs.t.noteWrite(api.CompletenessBucket, now, err, isPassing(err))
		if errors.Is(err, api.ErrStreamNotFound) {
			batch = nil
		}
		if err != nil {
			bs.t.refused = bs.t.refused || !isPassing(err)
			bs.unsaved(batch)
			return false
		}
		bs.dropEmpty(batch)
	}
	return true
}

// due returns the completeness logs to be saved, the most urgent first.
func (bs *completenessLogs) due(now time.Time, all bool) (due []*completeness.Log) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	written := bs.store.written
	for b, at := range written {
		if b.Change() == completeness.Event || b.Change() == completeness.Progress && (all || now.Sub(at).Abs() >= progressEvery) {
			due = append(due, b)
		}
	}
	slices.SortFunc(due, func(a, b *completeness.Log) int {
		return cmp.Or(cmp.Compare(b.Change(), a.Change()), written[a].Compare(written[b]))
	})
	return due
}

// encode returns the records of the first completeness logs, as many as one write and the budget take.
func (bs *completenessLogs) encode(now time.Time, due []*completeness.Log, unlimited bool) (records []Record) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	size := 0
	for _, b := range due {
		r := Record{Key: logKey(b.Name), Time: now}
		if !b.Empty() {
			r.Value, _ = json.Marshal(b) // only an impossible time fails; the completeness log is then deleted, and its past unknown
		}
		if size >= writeBurst/2 || !unlimited && !bs.store.budget.AllowN(now, min(len(r.Value), writeBurst)) {
			break
		}
		b.Saved()
		records, size, bs.store.written[b] = append(records, r), size+len(r.Value), now
	}
	return records
}

// unsaved makes completeness logs due again. nil stands for all.
func (bs *completenessLogs) unsaved(list []*completeness.Log) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	if list == nil {
		list = slices.Collect(bs.all)
	}
	for _, b := range list {
		b.Touch(completeness.Event)
	}
}

// dropEmpty forgets those of the saved completeness logs whose records were deleted.
func (bs *completenessLogs) dropEmpty(saved []*completeness.Log) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	for _, b := range saved {
		if s := shopOf(b.Name); b.Empty() && b.Change() == completeness.Unchanged {
			delete(bs.store.written, b)
			bs.byShop[s] = slices.DeleteFunc(bs.byShop[s], func(o *completeness.Log) bool { return o == b })
			if len(bs.byShop[s]) == 0 {
				delete(bs.byShop, s)
			}
		}
	}
}
