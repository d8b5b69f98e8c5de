package page

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"sync"
	"time"

	"petiole/internal/fleet"
)

// document is what fleet.json tells: a report, and how to ask for the next one.
type document struct {
	fleet.Report
	Alone bool   `json:"alone,omitempty"` // a server without edges and without hub
	User  string `json:"user,omitempty"`  // who has logged in
	Page  string `json:"page"`            // changes with the page's files
	Next  string `json:"next"`            // to be asked for with ?since=
	// Part says that Edges are those only that have changed, and Gone the keys of those that are
	// no longer there.
	Part bool     `json:"part,omitempty"`
	Gone []string `json:"gone,omitempty"`
	// Causes has the words for the causes of loss. Only a whole document has it.
	Causes map[string]string `json:"causes,omitempty"`
}

// freshness is how old a report may be that is shown: all who look share one.
const freshness = time.Second

// changeTracker knows when which edge has changed, so that a page hears of an edge only if there is news.
type changeTracker struct {
	page string // for documents
	read func() (fleet.Report, bool)
	run  string // names this journal: its numbers mean nothing to others

	mu      sync.Mutex
	taken   time.Time
	report  fleet.Report
	linked  bool
	number  uint64 // of the report
	entries map[string]entry
	gone    map[string]uint64 // edges that have left, and the report without them
}

// entry is an edge, and the number of the report that it changed in.
type entry struct {
	edge    fleet.Edge
	changed uint64
}

func newChangeTracker(read func() (fleet.Report, bool)) *changeTracker {
	return &changeTracker{read: read, run: rand.Text()[:8], entries: make(map[string]entry), gone: make(map[string]uint64)}
}

// key names an edge among all, as readEdge in data.js does. Somebody may have the same device key in
// two accounts.
func key(e *fleet.Edge) string {
	k := cmp.Or(e.ID, e.Name)
	if e.Account != "" {
		k += " " + e.Account
	}
	return k
}

// since returns what has changed since the answer that said next; everything if that is not known.
func (j *changeTracker) since(next string) *document {
	j.mu.Lock()
	defer j.mu.Unlock()
	if time.Since(j.taken) >= freshness {
		j.take()
	}
	d := &document{Report: j.report, Alone: !j.linked, Page: j.page, Next: fmt.Sprintf("%s-%d", j.run, j.number)}
	var number uint64
	if _, err := fmt.Sscanf(next, j.run+"-%d", &number); err != nil || number > j.number {
		d.Causes = map[string]string{}
		for c := range fleet.Cause(fleet.NumCauses) {
			d.Causes[c.String()] = c.Text()
		}
		return d
	}
	d.Part, d.Edges = true, []fleet.Edge{}
	for i := range j.report.Edges {
		if e := &j.report.Edges[i]; j.entries[key(e)].changed > number {
			d.Edges = append(d.Edges, *e)
		}
	}
	for k, left := range j.gone {
		if left > number {
			d.Gone = append(d.Gone, k)
		}
	}
	slices.Sort(d.Gone)
	return d
}

// take asks for a new report and notes what is new in it.
func (j *changeTracker) take() {
	j.report, j.linked = j.read()
	if j.report.Edges == nil {
		j.report.Edges = []fleet.Edge{}
	}
	j.taken = time.Now()
	j.number++
	before := maps.Clone(j.entries)
	for i := range j.report.Edges {
		e := &j.report.Edges[i]
		k := key(e)
		old, known := before[k]
		delete(before, k)
		delete(j.gone, k)
		if e.Online && old.edge.Online {
			old.edge.Seen = e.Seen // just now, as always
		}
		if !known || !reflect.DeepEqual(&old.edge, e) {
			j.entries[k] = entry{*e, j.number}
		}
	}
	for k := range before {
		delete(j.entries, k)
		j.gone[k] = j.number
	}
}
