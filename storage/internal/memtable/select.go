package memtable

import (
	"errors"
	"math"
	"slices"

	"petiole/storage"
)

// Readers never load subjects into memory. A search takes the subjects that are in memory when it
// begins, and all others from the disk store. That store is sorted by name, so a pattern reads only
// the names that can match. Each subject is reported once, as it was at some moment during the
// search.

const (
	// unlimited is the budget to pass to Table.each for a search that may examine any number of
	// subjects.
	unlimited = math.MaxInt
	// selectBatch is the number of in-memory subjects passed to the callback at once.
	selectBatch = 4096
	// summaryBytes is the memory size of a Subject, excluding its name.
	summaryBytes = 64
)

var (
	errBudget  = errors.New("too many subjects to search")
	errStopped = errors.New("search stopped")
)

// selection holds the state of one search for the subjects that a filter selects.
type selection struct {
	t      *Table
	budget int // number of subjects that the search may still examine
	report func([]*subj) bool

	evictions uint64
	// seen holds the subject names that were already reported, so that the search of the disk store
	// skips them. It is filled from the in-memory matches (the field resident) when first needed.
	seen     map[string]struct{}
	resident []*subj
	overlap  bool // the filter has several patterns, which may select the same subject

	copies []subj // reusable buffer
	batch  []*subj
}

// each calls report with batches of the subjects that f selects, until report returns false. Some
// subjects may have no messages, and subjects without messages at or after the sequence from may be
// omitted. report must lock the table to read the subjects. each fails with errBudget if it would
// examine more than budget subjects. If budget is unlimited, report must not keep the subjects
// after it returns.
func (t *Table) each(f storage.Filter, from uint64, budget int, report func([]*subj) bool) error {
	if name, ok := f.Name(); ok {
		s, err := t.find(name)
		if s != nil {
			report([]*subj{s})
		}
		return err
	}
	sel := selection{t: t, budget: budget, report: report}
	if err := sel.run(f, from); !errors.Is(err, errStopped) {
		return err
	}
	return nil
}

func (sel *selection) run(f storage.Filter, from uint64) error {
	t := sel.t
	names, patterns := split(f)
	var found []*subj
	for _, name := range names {
		s, err := t.find(name)
		if err != nil {
			return err
		}
		if s != nil {
			found = append(found, s)
		}
	}
	t.mu.RLock()
	list, gen := t.list, t.listGen
	inMemory := t.complete || from >= t.diskEnd() // if true, skip the disk: every subject with messages at or after from is in memory
	sel.evictions, sel.overlap = t.evictions, len(patterns) > 1
	t.mu.RUnlock()
	sel.resident = t.resident(patterns, list, gen)
	if err := sel.spend(len(found) + len(sel.resident)); err != nil {
		return err
	}
	for _, subs := range [][]*subj{found, sel.resident} {
		for batch := range slices.Chunk(subs, selectBatch) {
			if !sel.report(batch) {
				return errStopped
			}
		}
	}
	for i := 0; i < len(patterns) && !inMemory; i++ {
		if err := sel.searchDisk(patterns[i]); err != nil {
			return err
		}
	}
	return nil
}

// split divides a filter into literal subject names and wildcard patterns. It omits duplicate
// names, and names that one of the patterns matches.
func split(f storage.Filter) (names, patterns []string) {
	if f.All() {
		return nil, []string{">"}
	}
	for _, p := range f.Patterns {
		if storage.HasWildcard(p) {
			patterns = append(patterns, p)
		} else {
			names = append(names, p)
		}
	}
	if len(patterns) > 0 {
		names = slices.DeleteFunc(names, storage.Filter{Patterns: patterns}.Match)
	}
	slices.Sort(names)
	return slices.Compact(names), patterns
}

// resident returns the subjects of the in-memory list that match any of the patterns.
func (t *Table) resident(patterns []string, list []*subj, gen uint64) (subs []*subj) {
	if len(patterns) == 1 {
		return t.matches.selected(patterns[0], list, gen)
	}
	seen := make(map[*subj]struct{})
	for _, p := range patterns {
		for _, s := range t.matches.selected(p, list, gen) {
			if _, twice := seen[s]; !twice {
				seen[s] = struct{}{}
				subs = append(subs, s)
			}
		}
	}
	return subs
}

func (sel *selection) spend(n int) error {
	if sel.budget == unlimited {
		return nil
	}
	sel.budget -= n
	if sel.budget < 0 {
		return errBudget
	}
	return nil
}

// searchDisk reports the disk store's subjects that match pattern. It caches the result of a long
// search, unless the result is large.
func (sel *selection) searchDisk(pattern string) error {
	t := sel.t
	if subs, ok := t.matches.diskResult(pattern, sel.evictions); ok {
		if err := sel.spend(len(subs)); err != nil {
			return err
		}
		return sel.reportStored(subs)
	}
	var all, subs []Subject
	size := 0
	for from := ""; ; {
		n := max(min(sel.budget, subjectsRead), 1)
		var next string
		var err error
		if subs, next, err = t.disk.Select(pattern, from, n, subs[:0]); err != nil {
			return t.markBroken(err)
		}
		if next == "" && from == "" {
			return sel.reportStored(subs)
		}
		if err := sel.spend(n); err != nil {
			return err
		}
		if err := sel.reportStored(subs); err != nil {
			return err
		}
		for _, s := range subs {
			size += summaryBytes + len(s.Name)
		}
		fits := size <= matchBytes/4
		if fits {
			all = append(all, subs...)
		}
		from = next
		if from == "" {
			if fits {
				t.matches.setDiskResult(pattern, sel.evictions, slices.Clone(all), size)
			}
			return nil
		}
	}
}

// reportStored reports the subjects from the disk store that have not been reported yet.
func (sel *selection) reportStored(subs []Subject) error {
	if sel.seen == nil && len(subs) > 0 {
		sel.seen = make(map[string]struct{}, len(sel.resident))
		for _, s := range sel.resident {
			sel.seen[s.name] = struct{}{}
		}
	}
	for part := range slices.Chunk(subs, subjectsRead) {
		if len(sel.copies) < len(part) || sel.budget != unlimited {
			sel.copies = make([]subj, len(part))
		}
		sel.batch = sel.batch[:0]
		for i, v := range part {
			if _, twice := sel.seen[v.Name]; twice {
				continue
			}
			if sel.overlap {
				sel.seen[v.Name] = struct{}{}
			}
			sel.copies[i] = v.subj()
			sel.batch = append(sel.batch, &sel.copies[i])
		}
		if len(sel.batch) > 0 && !sel.report(sel.batch) {
			return errStopped
		}
	}
	return nil
}
