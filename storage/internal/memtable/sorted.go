package memtable

import (
	"slices"
	"sort"
	"strings"
)

const (
	// minRun is the smallest number of subjects worth sorting.
	minRun = 256
	// maxRun is the most subjects in one sorted slice of a sortedIndex. Sorting that many takes a
	// few milliseconds.
	maxRun = 1 << 14
)

// sortedIndex finds in-memory subjects by prefix. It holds the beginning of the table's subject
// list as several slices (runs), each sorted by name. Pattern lookups extend it by one run at a
// time, so publishing pays nothing for it and no lookup sorts a whole stream.
type sortedIndex struct {
	runs [][]*subj
	n    int // total number of subjects in the sorted slices
}

// extend adds the next subjects of list to the index as a new sorted slice, and merges that with
// shorter slices at the index's end.
func (x *sortedIndex) extend(list []*subj) {
	from, to := x.n, min(len(list), x.n+maxRun)
	if to-from < minRun {
		return
	}
	for len(x.runs) > 0 {
		n := len(x.runs[len(x.runs)-1])
		if n > to-from || to-from+n > maxRun {
			break
		}
		x.runs, from = x.runs[:len(x.runs)-1], from-n
	}
	run := slices.Clone(list[from:to])
	slices.SortFunc(run, func(a, b *subj) int { return strings.Compare(a.name, b.name) })
	x.runs, x.n = append(x.runs, run), to
}

// under returns the subjects whose names begin with prefix, as parts of the sorted slices, and
// their total number.
func (x *sortedIndex) under(prefix string) (parts [][]*subj, n int) {
	for _, run := range x.runs {
		run = run[sort.Search(len(run), func(i int) bool { return run[i].name >= prefix }):]
		if len(run) > 0 && strings.HasPrefix(run[0].name, prefix) {
			run = run[:sort.Search(len(run), func(i int) bool { return !strings.HasPrefix(run[i].name, prefix) })]
			parts, n = append(parts, run), n+len(run)
		}
	}
	return parts, n
}
