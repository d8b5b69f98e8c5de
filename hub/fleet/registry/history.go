package registry

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/node/ops/admin"
)

// The history says who has changed what. Each event is an entry of the registry, written together with
// its change. So neither exists without the other, and replication and backups cover both.

// historyKey is the key prefix of events. A rising number of 16 hex digits follows it.
const historyKey = "history/"

// Sizes in bytes, as stored.
const (
	maxHistory    = 2 << 20        // older events give way
	maxEvent      = maxHistory / 8 // a larger event loses its field ByEdge
	compressAbove = 1 << 10        // an event about many edges repeats itself, so it is stored with gzip
)

// Event describes one change. It must never hold a token.
type Event struct {
	Time    time.Time    `json:"time"`
	By      admin.Caller `json:"by,omitzero"`
	Command string       `json:"command"`
	Pattern string       `json:"pattern,omitempty"` // how the command named the edges
	Edges   []string     `json:"edges,omitempty"`
	// Changes apply to all of Edges. ByEdge has the others, by the edge's name.
	Changes []string            `json:"changes,omitempty"`
	ByEdge  map[string][]string `json:"changes_by_edge,omitempty"`
	Evicted int                 `json:"evicted,omitempty"` // old events that were removed to make room for this one
	Erasure *Erasure            `json:"erasure,omitempty"`
}

// add notes changes of one edge.
func (e *Event) add(edge string, changes ...string) {
	if e.ByEdge == nil {
		e.ByEdge = map[string][]string{}
	}
	lines, known := e.ByEdge[edge] // an edge and the invitation for its replacement share a name
	if !known {
		e.Edges = append(e.Edges, edge)
	}
	for _, line := range changes {
		if !slices.Contains(lines, line) {
			lines = append(lines, line)
		}
	}
	e.ByEdge[edge] = lines
}

// factor moves the changes that all edges share from ByEdge to Changes.
func (e *Event) factor() {
	if len(e.Edges) == 0 {
		return
	}
	edges := map[string]int{} // by line
	for _, lines := range e.ByEdge {
		for _, line := range lines {
			edges[line]++
		}
	}
	shared := func(line string) bool { return edges[line] == len(e.Edges) }
	for _, line := range e.ByEdge[e.Edges[0]] {
		if shared(line) {
			e.Changes = append(e.Changes, line)
		}
	}
	for name, lines := range e.ByEdge {
		e.ByEdge[name] = slices.DeleteFunc(lines, shared)
		if len(e.ByEdge[name]) == 0 {
			delete(e.ByEdge, name)
		}
	}
}

// pack returns v as JSON, compressed if that is large.
func pack(v any) []byte {
	text := entry("", v).Value
	if len(text) <= compressAbove {
		return text
	}
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	_, _ = w.Write(text) // a buffer takes every write
	_ = w.Close()
	return packed.Bytes()
}

// unpack undoes pack for a struct.
func unpack(value []byte, to any) error {
	if bytes.HasPrefix(value, []byte("{")) {
		return json.Unmarshal(value, to)
	}
	r, err := gzip.NewReader(bytes.NewReader(value))
	if err != nil {
		return err
	}
	return json.NewDecoder(r).Decode(to)
}

// ChangesFrom lists what r has lost and gained since before.
func (r *Rights) ChangesFrom(before *Rights) []string {
	return plan.Changes(slices.Concat(before.Plan.Lines(), before.Lines()), slices.Concat(r.Plan.Lines(), r.Lines()))
}

// GrantsFrom is [Rights.ChangesFrom] with the account.
func (r *Rights) GrantsFrom(before *Rights) []string {
	return plan.Changes(before.grants(), r.grants())
}

// describe lists all that an invitation grants, and what it ends: earlier invitations, and the rights
// that only they or the replaced device have.
func (s *state) describe(r *Request, now time.Time) (lines []string) {
	var ended []string
	if d, ok := s.devices.lookup(r.Name); ok && d.Revoked.IsZero() {
		ended = d.grants()
	}
	for _, hash := range s.unused.get(r.Name) {
		if i := s.invitations.get(hash); now.Before(i.Expires) {
			lines, ended = append(lines, "- invitation until "+day(i.Expires)), append(ended, i.grants()...)
		}
	}
	granted := r.grants()
	for _, line := range ended {
		if !slices.Contains(granted, line) {
			lines = append(lines, "- "+line)
		}
	}
	return slices.Concat(lines, []string{"+ invitation until " + day(now.Add(r.Valid))}, plan.Changes(nil, granted), r.Retirement.lines())
}

// grants lists the account, the plan and the rights.
func (r *Rights) grants() (lines []string) {
	if r.Account != "" {
		lines = []string{"account " + r.Account}
	}
	return slices.Concat(lines, r.Plan.Lines(), r.Lines())
}

// record returns the changes that add an event, and remove those that no longer fit. A change may call
// it once.
func (s *state) record(now time.Time, e Event) (changes []Entry) {
	e.Time = now.UTC().Truncate(time.Millisecond)
	e.factor()
	value := pack(&e)
	if len(value) > maxEvent && len(e.ByEdge) > 0 {
		e.ByEdge, e.Changes = nil, append(e.Changes, "the changes of single edges were too many to keep")
		value = pack(&e)
	}
	changes = evict(s.history, maxHistory-len(value))
	if len(changes) > 0 {
		e.Evicted = len(changes)
		value = pack(&e)
	}
	return append(changes, Entry{nextKey(historyKey, s.history, now), value})
}

// evict returns the changes that remove the oldest entries of a log, until the others fit into room bytes.
func evict(log []Entry, room int) (changes []Entry) {
	for _, old := range slices.Backward(log) {
		room -= len(old.Key) + len(old.Value)
		if room < 0 {
			changes = append(changes, Entry{Key: old.Key})
		}
	}
	return changes
}

// nextKey returns the key of a log's next entry. Its number is the time, so that the logs of hubs that
// form a cluster interleave. It rises even if the clock steps back.
func nextKey(prefix string, log []Entry, now time.Time) string {
	number := max(now.UnixMicro(), 0)
	if n := len(log); n > 0 {
		last, _ := strconv.ParseInt(strings.TrimPrefix(log[n-1].Key, prefix), 16, 64)
		number = max(number, last+1)
	}
	return fmt.Sprintf("%s%016x", prefix, number)
}

// applyLog returns the entries with a key prefix after the changes, oldest first. It leaves them encoded, so
// a damaged one cannot keep the registry from opening.
func applyLog(prefix string, events, changes []Entry) []Entry {
	changed := map[string][]byte{}
	for _, c := range changes {
		if strings.HasPrefix(c.Key, prefix) {
			changed[c.Key] = c.Value
		}
	}
	if len(changed) == 0 {
		return events
	}
	events = slices.DeleteFunc(slices.Clone(events), func(e Entry) bool {
		_, ok := changed[e.Key]
		return ok
	})
	for key, value := range changed {
		if value != nil {
			events = append(events, Entry{key, value})
		}
	}
	slices.SortFunc(events, func(a, b Entry) int { return cmp.Compare(a.Key, b.Key) })
	return events
}

// Record adds an event about a change outside the registry.
func (r *Registry) Record(e Event) error {
	return r.change(func(s *state, now time.Time) ([]Entry, error) { return s.record(now, e), nil })
}

// History is a list of events, and says what the list lacks.
type History struct {
	Events     []Event `json:"events"`               // oldest first
	More       bool    `json:"more,omitempty"`       // a higher limit would return older events
	Evicted    bool    `json:"evicted,omitempty"`    // the oldest events have been removed
	Unreadable int     `json:"unreadable,omitempty"` // events that could not be decoded
	Stale      bool    `json:"stale,omitempty"`      // this node reaches no majority, and may lack the latest events
}

// History returns the latest events, or all if limit is 0. If edge is not empty, it returns only what
// concerns that edge.
func (r *Registry) History(edge string, limit int) History {
	current := r.CatchUp()
	h := History{Events: []Event{}, Stale: !current}
	for _, stored := range slices.Backward(r.state.Load().history) {
		var e Event
		if err := unpack(stored.Value, &e); err != nil {
			h.Unreadable++
			continue
		}
		h.Evicted = h.Evicted || e.Evicted > 0
		if edge != "" {
			if !slices.Contains(e.Edges, edge) {
				continue
			}
			e.Edges, e.Changes, e.ByEdge = []string{edge}, append(e.Changes, e.ByEdge[edge]...), nil
		}
		if limit > 0 && len(h.Events) == limit {
			h.More = true
			break
		}
		h.Events = append(h.Events, e)
	}
	slices.Reverse(h.Events)
	return h
}

// ForgottenKey precedes a device key in an event of `forget`.
const ForgottenKey = "- entry of "

// Forgotten returns the names and keys of the edges that `forget` has removed from the list.
func (r *Registry) Forgotten() (edges []fleet.Edge) {
	for _, event := range r.History("", 0).Events {
		for _, change := range event.Changes {
			if key, ok := strings.CutPrefix(change, ForgottenKey); ok && len(event.Edges) == 1 {
				edges = append(edges, fleet.Edge{Name: event.Edges[0], ID: key})
			}
		}
	}
	return edges
}
