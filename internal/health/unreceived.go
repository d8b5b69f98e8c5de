package health

import (
	"fmt"
	"strconv"
	"strings"
)

// maxRuns bounds the runs of sequences that [Unreceived] lists.
const maxRuns = 20

// Unreceived names the messages of an import that an edge had no receiver for. It has only the hub's own
// names and numbers, so the hub may see it without the edge's log.
type Unreceived struct {
	Stream string `json:"stream"`
	Seqs   string `json:"seqs"`           // such as "2 5-7"
	More   bool   `json:"more,omitempty"` // earlier runs are left out
}

// Add appends a sequence.
func (u *Unreceived) Add(seq uint64) { u.addRun(strconv.FormatUint(seq, 10)) }

func (u *Unreceived) addRun(run string) {
	runs := append(strings.Fields(u.Seqs), run)
	if n := len(runs); n > 1 {
		first, last := bounds(runs[n-2])
		if from, to := bounds(run); first <= from && from <= last+1 {
			if runs = runs[:n-1]; to > last {
				runs[n-2] = fmt.Sprintf("%d-%d", first, to)
			}
		}
	}
	if len(runs) > maxRuns {
		runs, u.More = runs[1:], true
	}
	u.Seqs = strings.Join(runs, " ")
}

func bounds(run string) (first, last uint64) {
	_, _ = fmt.Sscanf(run, "%d-%d", &first, &last) // a single sequence has no second number
	return first, max(first, last)
}

// join returns the messages of u, followed by later ones.
func (u Unreceived) join(later Unreceived) Unreceived {
	if u.Stream != later.Stream || later.More {
		return later
	}
	for run := range strings.FieldsSeq(later.Seqs) {
		u.addRun(run)
	}
	return u
}

// Advice names the messages, and says what to do.
func (u Unreceived) Advice() string {
	list := strings.ReplaceAll(u.Seqs, " ", ", ")
	if u.More {
		list += ", and earlier ones in the edge's log"
	}
	return fmt.Sprintf("No subscriber or MQTT session on this computer has got these sequences of %s: %s. "+
		"See them with `hub tail STREAM --seq FIRST-LAST`, let their devices subscribe, and then publish again what is still due.", u.Stream, list)
}
