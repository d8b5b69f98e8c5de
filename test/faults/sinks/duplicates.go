//go:build linux

package main

import (
	"fmt"
	"slices"
)

// deduplicating runs a case with tills that send sales to two shops. The table must
// have either copy of a sale, and the directory both.
func deduplicating(keys string, run func(*world)) func(*world) {
	return func(w *world) {
		w.sales = withTwins(w.sales)
		w.settle(table)
		w.tableOptions = keys
		w.restart(w.edgesBlocks[0] + w.sinksBlock(stream))
		run(w)
		s, err := w.status(w.node(), table)
		w.must(err)
		// A restore of the hub, or a refill, counts messages again.
		if twins := len(w.twins()); twins == 0 || s.Repeated < uint64(twins) || s.Missed > 0 {
			w.must(fmt.Errorf("%d sales were sent twice, but the sink says: %s", twins, s.Summary))
		}
	}
}

// withTwins gives three of four sales an ID. It repeats one of them at once, and one after all other sales.
func withTwins(sales []sale) []sale {
	var all, journal []sale
	for i, s := range sales {
		if i%4 < 3 {
			s.id = fmt.Sprint("till-", i)
		}
		all = append(all, s)
		switch s.twin = true; i % 4 {
		case 0:
			all = append(all, s)
		case 1:
			journal = append(journal, s)
		}
	}
	return slices.Concat(all, journal)
}

// twins returns the IDs that two shops have acknowledged.
func (w *world) twins() map[string]bool {
	ids := map[string]bool{}
	for _, s := range w.sales[:w.sold] {
		if s.twin {
			ids[s.id] = true
		}
	}
	return ids
}

// excuseTwins demands that the table lacks a copy of each repeated sale, and removes one from the rows that it owes.
func (w *world) excuseTwins(owed map[row]int) {
	twins := w.twins()
	for r, n := range owed {
		if n > 0 && twins[r.id] {
			owed[r]--
			delete(twins, r.id)
		}
	}
	if len(twins) > 0 {
		w.must(fmt.Errorf("the table has both copies of %d sales: %v", len(twins), twins))
	}
}
