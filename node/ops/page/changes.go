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

	"petiole/internal/base/health"
	"petiole/internal/fleet"
)

// document is the content of fleet.json: a report, and the cursor for the next request.
type document struct {
	fleet.Report
	Alone bool   `json:"alone,omitempty"` // the server has neither edges nor a hub
	User  string `json:"user,omitempty"`  // the logged-in user
	Staff bool   `json:"staff,omitempty"` // a login as admin or viewer would set Logs
	Logs  bool   `json:"logs,omitempty"`  // the user may read warnings.json
	Page  string `json:"page"`            // a hash of the page's files
	Next  string `json:"next"`            // the value of ?since= for the next request
	// Part is true if Edges holds only the edges that have changed since the previous request. Gone
	// then identifies the removed edges; see the function key.
	Part bool     `json:"part,omitempty"`
	Gone []string `json:"gone,omitempty"`
	// Causes maps the causes of message loss to their display texts. It is omitted if Part is true.
	Causes map[string]string `json:"causes,omitempty"`
	// Minor lists the kinds of warnings that come after the others. It is omitted if Part is true.
	Minor []health.Code `json:"minor,omitempty"`
	// Inventory says that the user may read inventory.json.
	Inventory bool `json:"inventory,omitempty"`
}

// freshness is how long a report is cached. All viewers share it.
const freshness = time.Second

// changeTracker numbers the successive fleet reports, and records for each edge the number of the
// report in which it last changed. A browser can then be sent only the changed edges.
type changeTracker struct {
	page string // the value of document.Page
	read func() (fleet.Report, bool)
	run  string // random ID of this tracker; cursors with another ID are invalid

	mu      sync.Mutex
	taken   time.Time
	report  fleet.Report
	linked  bool
	number  uint64 // sequence number of the current report
	entries map[string]entry
	gone    map[string]uint64 // removed edges, each with the number of the first report without it
}

// entry holds an edge, and the number of the last report in which the edge changed.
type entry struct {
	edge    fleet.Edge
	changed uint64
}

func newChangeTracker(read func() (fleet.Report, bool)) *changeTracker {
	return &changeTracker{read: read, run: rand.Text()[:8], entries: make(map[string]entry), gone: make(map[string]uint64)}
}

// key returns the string that identifies an edge. It must match what readEdge in data.js computes.
// It includes the account, because the same device key may occur in two accounts.
func key(e *fleet.Edge) string {
	k := cmp.Or(e.ID, e.Name)
	if e.Account != "" {
		k += " " + e.Account
	}
	return k
}

// since returns what has changed since an earlier response, where next is the cursor in that
// response. For an unknown cursor it returns the whole report.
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
		for _, k := range health.Kinds() {
			if k.Code.Has(health.Minor) {
				d.Minor = append(d.Minor, k.Code)
			}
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

// take reads a new report and records which edges have changed.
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
			old.edge.Seen = e.Seen // ignore Seen when comparing, because it always advances for a connected edge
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
