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

// BooksStream is the stream of the books' bucket. It is in the global account, and has the books of all accounts.
const BooksStream = "KV_" + api.BooksBucket

const (
	// progressEvery is how often a book is saved whose marks have merely advanced.
	progressEvery = time.Hour
	// bookRate, in bytes per second, saves the books of 2,000 edges within a minute after they all lose their links.
	bookRate = 96 << 10
)

// bookStore knows what the bucket has.
type bookStore struct {
	buckets Buckets
	budget  *rate.Limiter
	written map[*completeness.Book]time.Time // has every book; zero if it was never saved
}

// bookKey returns the key of a book's record.
func bookKey(n completeness.Name) string {
	return fmt.Sprintf("%.16x", sha256.Sum256(fmt.Appendf(nil, "%q %q %q", n.Account, n.Stream, n.Edge)))
}

// load reads the books. One that is lost begins again, with an unknown past.
func (bs *books) load(now time.Time) {
	bs.store = bookStore{bs.o.Buckets, rate.NewLimiter(bookRate, writeBurst), map[*completeness.Book]time.Time{}}
	if bs.o.Buckets == nil {
		bs.store.buckets = localBuckets{bs.t.o.Engine, BooksStream, map[string]*jetstream.Stream{}}
	}
	all, err := bs.store.buckets.Read()
	for _, r := range all[accounts.Global] {
		var was completeness.Book
		if damage := json.Unmarshal(r.Value, &was); damage != nil {
			err = damage
			continue
		}
		b := bs.add(shopOf(was.Name), was.Stream)
		*b, bs.store.written[b] = was, now
	}
	if err != nil {
		bs.t.log.Warn("cannot read some books, so their earlier periods are unknown", "bucket", api.BooksBucket, "error", err)
	}
}

// save writes the books that are due, or all that have changed. It reports whether that has succeeded.
// The caller holds Tracker.writing.
func (bs *books) save(now time.Time, all bool) bool {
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
		bs.t.noteWrite(api.BooksBucket, now, err, isPassing(err))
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

// due returns the books to be saved, the most urgent first.
func (bs *books) due(now time.Time, all bool) (due []*completeness.Book) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	written := bs.store.written
	for b, at := range written {
		if b.Change() == completeness.Event || b.Change() == completeness.Progress && (all || now.Sub(at).Abs() >= progressEvery) {
			due = append(due, b)
		}
	}
	slices.SortFunc(due, func(a, b *completeness.Book) int {
		return cmp.Or(cmp.Compare(b.Change(), a.Change()), written[a].Compare(written[b]))
	})
	return due
}

// encode returns the records of the first books, as many as one write and the budget take.
func (bs *books) encode(now time.Time, due []*completeness.Book, unlimited bool) (records []Record) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	size := 0
	for _, b := range due {
		r := Record{Key: bookKey(b.Name), Time: now}
		if !b.Empty() {
			r.Value, _ = json.Marshal(b) // only an impossible time fails; the book is then deleted, and its past unknown
		}
		if size >= writeBurst/2 || !unlimited && !bs.store.budget.AllowN(now, min(len(r.Value), writeBurst)) {
			break
		}
		b.Saved()
		records, size, bs.store.written[b] = append(records, r), size+len(r.Value), now
	}
	return records
}

// unsaved makes books due again. nil stands for all.
func (bs *books) unsaved(list []*completeness.Book) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	if list == nil {
		list = slices.Collect(bs.all)
	}
	for _, b := range list {
		b.Touch(completeness.Event)
	}
}

// dropEmpty forgets those of the saved books whose records were deleted.
func (bs *books) dropEmpty(saved []*completeness.Book) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	for _, b := range saved {
		if s := shopOf(b.Name); b.Empty() && b.Change() == completeness.Unchanged {
			delete(bs.store.written, b)
			bs.byShop[s] = slices.DeleteFunc(bs.byShop[s], func(o *completeness.Book) bool { return o == b })
			if len(bs.byShop[s]) == 0 {
				delete(bs.byShop, s)
			}
		}
	}
}
