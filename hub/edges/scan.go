package edges

import (
	"cmp"
	"encoding/json"
	"slices"
	"time"

	"petiole/internal/accounts"
	"petiole/internal/fleet"
)

// change is a key of a bucket with its next value.
type change struct {
	key   string
	value []byte // nil: the key is deleted
	of    id     // the edge that it is about; empty: the hub
	edge  *fleet.Edge
}

// scan brings histories and buckets up to date; pause is between writes of one edge.
func (b *Tracker) scan(now time.Time, pause time.Duration) {
	b.writing.Lock()
	defer b.writing.Unlock()
	r := b.report(now)
	for account, list := range b.changes(now, &r, pause) {
		if err := b.put(account, now, list); err != nil {
			continue // it has been told, and is tried again
		}
		b.mu.Lock()
		for i := range list {
			b.markStored(now, &list[i])
		}
		b.mu.Unlock()
	}
	if now.Sub(b.lastHeartbeat) >= heartbeatInterval {
		b.writeHeartbeat(now)
	}
}

// markStored notes that the bucket has a change.
func (b *Tracker) markStored(now time.Time, c *change) {
	e := b.edges[c.of]
	switch {
	case e == nil:
	case c.edge == nil && e.gone:
		delete(b.edges, c.of)
	case c.edge == nil && c.key == e.key: // it has come back meanwhile
		e.key, e.wrote = "", time.Time{}
	case c.edge != nil:
		e.stored, e.key, e.wrote, e.stale = *c.edge, c.key, now, false
	}
}

// changes returns what the buckets are to get now, by account: what matters most first, as much
// as the budget has.
func (b *Tracker) changes(now time.Time, r *fleet.Report, pause time.Duration) map[string][]change {
	type candidate struct {
		e    *entry
		is   *fleet.Edge
		soon int
	}
	var due []candidate
	unhealthy := int64(0)
	list := map[string][]change{}
	b.mu.Lock()
	defer b.mu.Unlock()
	for i := range r.Edges {
		is := &r.Edges[i]
		if is.State == fleet.Silent || is.State == fleet.Behind {
			unhealthy++
		}
		e := b.edges[idOf(is)]
		if e == nil {
			continue
		}
		e.sample(now, is)
		if how := e.due(now, is, pause); how > never {
			due = append(due, candidate{e, is, how})
		}
	}
	b.curve.Note(now, unhealthy)
	for id, e := range b.edges {
		if e.gone && e.key == "" { // the bucket never had it
			delete(b.edges, id)
		} else if e.gone {
			list[id.account] = append(list[id.account], change{key: e.key, of: id})
		}
	}
	slices.SortFunc(due, func(a, b candidate) int {
		return cmp.Or(cmp.Compare(b.soon, a.soon), a.e.wrote.Compare(b.e.wrote))
	})
	for _, c := range due {
		is := *c.is
		is.History = trim(c.e.curve.Values())
		doc, err := json.Marshal(&is)
		if err != nil || !b.budget.AllowN(now, min(len(doc), writeBurst)) {
			break
		}
		id, at := idOf(&is), key(&is)
		if c.e.key != "" && c.e.key != at { // it has another name now
			list[id.account] = append(list[id.account], change{key: c.e.key, of: id})
		}
		list[id.account] = append(list[id.account], change{key: at, value: doc, of: id, edge: c.is})
	}
	return list
}

// trim leaves out what is unknown before the first value.
func trim(history []*int64) []*int64 {
	for len(history) > 0 && history[0] == nil {
		history = history[1:]
	}
	return history
}

// hubKey is where the bucket of the account that every hub has keeps the hub itself.
const hubKey = "hub"

// heartbeat is what the hub notes of itself.
type heartbeat struct {
	Time time.Time `json:"time"` // when the hub was known to run
	fleet.Hub
}

// writeHeartbeat notes that the hub runs, with its history.
func (b *Tracker) writeHeartbeat(now time.Time) {
	hub := heartbeat{Time: now.Round(0), Hub: b.o.Hub()}
	b.mu.Lock()
	hub.Started, hub.Stopped, hub.History = b.started.Round(0), b.stopped, trim(b.curve.Values())
	any := len(b.edges) > 0
	b.mu.Unlock()
	if !any {
		return
	}
	hub.Streams = []fleet.Stream{}
	doc, err := json.Marshal(&hub)
	if err == nil && b.put(accounts.Global, now, []change{{key: hubKey, value: doc}}) == nil {
		b.lastHeartbeat = now
	}
}
