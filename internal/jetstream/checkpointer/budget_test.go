package checkpointer

import (
	"fmt"
	"slices"
	"testing"

	"petiole/internal/jetstream/space"
	"petiole/storage"
)

const mib = 1 << 20

func TestLimits(t *testing.T) {
	b := Budget{Log: 128 * mib, Tables: 8 * mib}
	for _, test := range []struct{ free, tables, burst int64 }{
		{1 << 40, 8 * mib, 48 * mib},
		{100 * mib, 8 * mib, 25 * mib},
		{40 * mib, 5 * mib, 10 * mib},
		{2 * mib, mib, 2 * mib}, // with very little free disk space, the limits are at their minimums of 1 and 2 MiB
		{0, mib, 2 * mib},
	} {
		if tables, burst := b.limits(test.free); tables != test.tables || burst != test.burst {
			t.Errorf("%d MiB free: %d and %d, want %d and %d", test.free/mib, tables, burst, test.tables, test.burst)
		}
	}
	if tables, _ := (Budget{Tables: 1000}).limits(0); tables != 1000 {
		t.Errorf("a full disk makes a small budget larger: %d", tables)
	}
}

func TestCrowded(t *testing.T) {
	b := Budget{Log: 100, Tables: 10}
	for _, test := range []struct {
		log, tables, limit int64
		want               bool
	}{
		{50, 30, 10, false},
		{51, 0, 10, true},
		{0, 31, 10, true},
		{0, 30, 5, true}, // the memtable limit is lower here, as it is on a nearly full disk
	} {
		if got := b.overloaded(test.log, test.tables, test.limit); got != test.want {
			t.Errorf("log %d, tables %d of %d: %t", test.log, test.tables, test.limit, got)
		}
	}
}

// named returns loads with the given memtable sizes and oldest needed log records. Either list may
// be nil. The streams are called a, b, c and so on.
func named(tables, holds []int) []load {
	var all []load
	for i := range max(len(tables), len(holds)) {
		l := load{stream: &fake{name: string(rune('a' + i))}}
		if i < len(tables) {
			l.table = int64(tables[i])
		}
		if i < len(holds) {
			l.holds = storage.LSN(holds[i])
		}
		all = append(all, l)
	}
	return all
}

func names(list []load) (s string) {
	for _, l := range list {
		s += l.stream.(*fake).name
	}
	return s
}

func TestLargest(t *testing.T) {
	for _, test := range []struct {
		tables []int
		limit  int64
		want   string
	}{
		{nil, 10, ""},
		{[]int{5, 5}, 10, ""},               // the total is within the limit
		{[]int{2, 9}, 10, "b"},              // checkpointing the largest memtable is enough
		{[]int{4, 3, 5}, 10, "ca"},          // streams are chosen until the remaining memtables total at most half of the limit
		{[]int{1, 1, 1, 1, 1}, 4, "?3"},     // any three of the streams, because their sizes are equal
		{[]int{0, 100, 0, 100, 0}, 1, "?2"}, /* those without a table never */
	} {
		got := names(largest(named(test.tables, nil), test.limit))
		if test.want != "" && test.want[0] == '?' {
			got = fmt.Sprint("?", len(got))
		}
		if got != test.want {
			t.Errorf("tables %v of %d: %q, want %q", test.tables, test.limit, got, test.want)
		}
	}
}

func TestOldest(t *testing.T) {
	for _, test := range []struct {
		holds []int
		n     int
		want  string
	}{
		{nil, 2, ""},
		{[]int{0, 0}, 2, ""}, // no stream needs the log
		{[]int{7, 0, 3, 5}, 2, "cd"},
		{[]int{7, 0, 3}, 9, "ca"},
	} {
		if got := names(oldest(named(nil, test.holds), test.n)); got != test.want {
			t.Errorf("records %v held, %d asked for: %q, want %q", test.holds, test.n, got, test.want)
		}
	}
}

func TestUnion(t *testing.T) {
	all := named([]int{1, 2, 3}, nil)
	if got := names(union(slices.Clone(all[:2]), all[1:])); got != "abc" {
		t.Error(got)
	}
}

func TestNeed(t *testing.T) {
	if got := need(nil); got != space.LowWater {
		t.Errorf("nothing to write takes %d", got)
	}
	if got, want := need(named([]int{4 * mib, 0}, nil)), int64(space.LowWater+5*mib+2*64<<10); got != want {
		t.Errorf("%d, want %d", got, want)
	}
}
