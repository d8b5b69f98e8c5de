package health

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// maxRuns bounds the runs of sequences that [Unreceived] lists.
const maxRuns = 20

// Unreceived names the messages of an import that a device has missed at an edge. It has only the hub's own
// names and numbers, so the hub may see it without the edge's log.
type Unreceived struct {
	Stream string `json:"stream"`
	Seqs   string `json:"seqs"`           // such as "2 5-7"
	More   bool   `json:"more,omitempty"` // earlier runs are left out
}

// run is a range of sequences.
type run struct{ first, last uint64 }

func (r run) String() string {
	if r.first == r.last {
		return strconv.FormatUint(r.first, 10)
	}
	return fmt.Sprintf("%d-%d", r.first, r.last)
}

// UnreceivedOf names these sequences of a stream.
func UnreceivedOf(stream string, seqs []uint64) Unreceived {
	runs := make([]run, len(seqs))
	for i, seq := range seqs {
		runs[i] = run{seq, seq}
	}
	return Unreceived{Stream: stream}.with(runs)
}

func (u Unreceived) runs() (list []run) {
	for text := range strings.FieldsSeq(u.Seqs) {
		var r run
		_, _ = fmt.Sscanf(text, "%d-%d", &r.first, &r.last) // a single sequence has no second number
		list = append(list, run{r.first, max(r.first, r.last)})
	}
	return list
}

// with returns the messages of u and of further runs, which may overlap and come in any order.
func (u Unreceived) with(further []run) Unreceived {
	all := append(u.runs(), further...)
	slices.SortFunc(all, func(a, b run) int { return cmp.Compare(a.first, b.first) })
	var merged []run
	for _, r := range all {
		if n := len(merged); n > 0 && r.first <= merged[n-1].last+1 {
			merged[n-1].last = max(merged[n-1].last, r.last)
		} else {
			merged = append(merged, r)
		}
	}
	if len(merged) > maxRuns {
		merged, u.More = merged[len(merged)-maxRuns:], true
	}
	u.Seqs = strings.Trim(fmt.Sprint(merged), "[]")
	return u
}

// join returns the messages of u, and those of a later report.
func (u Unreceived) join(later Unreceived) Unreceived {
	if u.Stream != later.Stream || later.More {
		return later
	}
	return u.with(later.runs())
}

// without returns the messages of u that an earlier report lacks.
func (u Unreceived) without(earlier Unreceived) Unreceived {
	if u.Stream != earlier.Stream {
		return u
	}
	known := earlier.runs()
	known = known[:min(len(known), maxRuns)]
	var rest []run
	for _, r := range u.runs() {
		for _, k := range known {
			if k.last < r.first || r.last < k.first {
				continue
			}
			if r.first < k.first {
				rest = append(rest, run{r.first, k.first - 1})
			}
			r.first = min(k.last, r.last) + 1
		}
		if r.first <= r.last {
			rest = append(rest, r)
		}
	}
	return Unreceived{Stream: u.Stream, More: u.More}.with(rest)
}

// Advice names the messages, and says what to do.
func (u Unreceived) Advice() string {
	list := strings.ReplaceAll(u.Seqs, " ", ", ")
	if u.More {
		list += ", and earlier ones in the edge's log"
	}
	return fmt.Sprintf("A device had not yet subscribed on this computer for these sequences of %s: %s. See them with `hub tail STREAM --seq FIRST-LAST`. "+
		"A device that was still at a replaced computer has got them there. Let the others subscribe, and then publish again what is still due; "+
		"each subscriber of the topic gets that copy.", u.Stream, list)
}
