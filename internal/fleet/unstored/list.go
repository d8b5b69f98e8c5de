package unstored

import (
	"cmp"
	"iter"
	"slices"
	"strings"
	"time"
)

const (
	// maxEntries is the size at which a list merges entries. Each account keeps one for each cause.
	maxEntries = 256
	// minMerge is how many entries a merge should join, so that merges are rare.
	minMerge = 8
	// maxName bounds a subject and a client's name, in bytes. A longer subject counts under a prefix.
	maxName = 160
	// SettleAfter is how long an entry of dropped messages must rest before a crash no longer extends it.
	SettleAfter = time.Minute
)

// List is a bounded set of entries. Entries merge, but never end. A List is not safe for concurrent use.
//
// It is saved rarely. A saved [Record] therefore says which entries may have grown since.
type List struct {
	entries map[Key]*Entry
	active  map[Key]bool // as in [Record]
	flagged time.Time    // likewise
}

// Record is a list as it is stored.
type Record struct {
	Entries []Entry `json:"entries,omitempty"`
	// Active has the keys under which messages may have been dropped after this record.
	Active []Key `json:"active,omitempty"`
	// Flagged is when the run first acknowledged a message without a stream. A clean stop clears it.
	Flagged time.Time `json:"flagged,omitzero"`
}

// Open returns the list of a run that begins at now.
func Open(r Record, now time.Time) *List {
	l := &List{entries: map[Key]*Entry{}, active: map[Key]bool{}}
	for _, e := range r.Entries {
		l.entries[e.Key] = &e
	}
	for _, k := range r.Active {
		l.count(Entry{Key: k, Uncounted: 1, First: now, Last: now})
	}
	if !r.Flagged.IsZero() {
		l.count(Entry{Subject: ">", Cause: Crashed, Acknowledged: true, Uncounted: 1, First: r.Flagged, Last: now})
	}
	return l
}

// Add counts messages. It reports whether the list must be saved before they are acknowledged.
func (l *List) Add(e Entry) (save bool) {
	k := l.count(e)
	switch {
	case k.Dropped() && !l.active[k]:
		l.active[k] = true
		return true
	case k.Cause == NoStream && l.flagged.IsZero():
		l.flagged = e.First
		return true
	}
	return k.Cause == Deleted
}

// count returns the key under which it has counted e.
func (l *List) count(e Entry) Key {
	if len(e.Subject) > maxName {
		e.Subject = e.Subject[:strings.LastIndexByte(e.Subject[:maxName], '.')+1] + ">"
	}
	e.Client = e.Client[:min(len(e.Client), maxName)]
	into := l.find(e.Key)
	if into == nil && len(l.entries) >= maxEntries {
		l.merge(l.crowded())
		into = l.find(e.Key)
	}
	if into == nil {
		into = &Entry{Key: e.Key}
		l.entries[e.Key] = into
	}
	into.add(e)
	return into.Key
}

// find returns the entry that has a key's subject, or nil.
func (l *List) find(k Key) *Entry {
	if e := l.entries[k]; e != nil {
		return e
	}
	for wider := range k.prefixes() {
		if e := l.entries[wider]; e != nil {
			return e
		}
	}
	return nil
}

// prefixes yields the keys into which k can merge: "a.b.>", "a.>" and ">" for "a.b.c".
func (k Key) prefixes() iter.Seq[Key] {
	return func(yield func(Key) bool) {
		for end := len(k.Subject); end >= 0; {
			end = strings.LastIndexByte(k.Subject[:end], '.')
			wider := k
			wider.Subject = k.Subject[:end+1] + ">"
			if !yield(wider) {
				return
			}
		}
	}
}

// crowded returns the longest prefix that has minMerge entries, or else the fullest.
func (l *List) crowded() (best Key) {
	sizes := map[Key]int{}
	for k := range l.entries {
		for wider := range k.prefixes() {
			sizes[wider]++
		}
	}
	for k, size := range sizes {
		fuller := cmp.Compare(min(size, minMerge), min(sizes[best], minMerge))
		longer := cmp.Compare(strings.Count(k.Subject, "."), strings.Count(best.Subject, "."))
		if cmp.Or(fuller, longer, size-sizes[best], best.compare(k)) > 0 {
			best = k
		}
	}
	return best
}

// merge replaces the entries below a prefix by their sum.
func (l *List) merge(prefix Key) {
	sum := &Entry{Key: prefix}
	for k, e := range l.entries {
		if slices.Contains(slices.Collect(k.prefixes()), prefix) {
			sum.add(*e)
			delete(l.entries, k)
		}
	}
	l.entries[prefix] = sum
}

func (k Key) compare(o Key) int {
	return cmp.Or(cmp.Compare(k.Account, o.Account), cmp.Compare(k.Subject, o.Subject), cmp.Compare(k.Cause, o.Cause))
}

// Settle ends the doubt about the entries of dropped messages that have rested. It reports whether the list should
// be saved for that, and whether other such entries remain.
func (l *List) Settle(now time.Time) (save, more bool) {
	for k := range l.active {
		if now.Sub(l.find(k).Last).Abs() >= SettleAfter {
			delete(l.active, k)
			save = true
		}
	}
	return save, len(l.active) > 0
}

// Stop records that no message follows, so that the next record is whole. It reports whether that changes the record.
func (l *List) Stop() (changed bool) {
	changed = len(l.active) > 0 || !l.flagged.IsZero()
	clear(l.active)
	l.flagged = time.Time{}
	return changed
}

// Record returns a copy of the list. The entry that began last comes first.
func (l *List) Record(now time.Time) Record {
	r := Record{Flagged: corrected(l.flagged, now)}
	for _, e := range l.entries {
		e := *e
		e.First, e.Last = corrected(e.First, now), corrected(e.Last, now)
		r.Entries = append(r.Entries, e)
	}
	slices.SortFunc(r.Entries, func(a, b Entry) int { return cmp.Or(b.First.Compare(a.First), a.compare(b.Key)) })
	for k := range l.active {
		r.Active = append(r.Active, k)
	}
	return r
}

// corrected returns a time of this run as the present clock would have read it. A spare without a battery may
// serve before its clock is set.
func corrected(t, now time.Time) time.Time {
	step := now.Round(0).Sub(t) - now.Sub(t) // only the second difference is monotonic
	return t.Add(step.Truncate(time.Second)).UTC()
}
