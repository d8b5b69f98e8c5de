package tracker

import (
	"cmp"
	"encoding/json"
	"slices"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/nats/access/accounts"
)

// change is one write to a key-value bucket of edge health.
type change struct {
	key   string
	value []byte // nil: the key is deleted
	of    id     // the edge that the record describes; zero for the hub's own heartbeat record
	edge  *fleet.Edge
}

// scan updates the edges' backlog histories, and writes the changed records to the key-value
// buckets. pause is the least time between two writes of one edge's record.
func (t *Tracker) scan(now time.Time, pause time.Duration) {
	t.writing.Lock()
	defer t.writing.Unlock()
	t.measureDamage()
	t.measureShares(now)
	links := t.o.Links(now)
	t.logs.observe(now, links)
	r := t.reportOn(now, links)
	t.logs.update(now, r.Edges)
	t.logs.save(now, pause == 0) // before the edges' records: a record without a completeness log means that it precedes the completeness logs
	t.confirmSaved()
	t.notifyDamage(r.Edges)
	t.notifyUse(now, r.Edges)
	t.sentAcks.send(r.Edges, t.o.NotifyAcks, ackNotice)
	t.sentClients.send(r.Edges, t.o.NotifyClients, clientsNotice)
	t.countImports(now)
	t.reportRewinds(now)
	if t.o.Buckets.Deleted() {
		t.rewriteAll()
	}
	for account, list := range t.changes(now, &r, pause) {
		if err := t.put(account, now, list); err != nil {
			continue // put has logged the error, and the next scan tries again
		}
		t.mu.Lock()
		for i := range list {
			t.markStored(now, &list[i])
		}
		t.mu.Unlock()
	}
	if now.Sub(t.lastHeartbeat) >= heartbeatInterval {
		t.writeHeartbeat(now)
	}
	t.endOutages(now)
}

// markStored records that a change has been written to the bucket.
func (t *Tracker) markStored(now time.Time, c *change) {
	e := t.edges[c.of]
	switch {
	case e == nil:
	case c.edge == nil && e.gone:
		delete(t.edges, c.of)
	case c.edge == nil && c.key == e.key: // the edge's record was deleted, but the edge has come back meanwhile, so the record must be written again
		e.key, e.wrote = "", time.Time{}
	case c.edge != nil:
		e.stored, e.key, e.wrote, e.stale = *c.edge, c.key, now, false
	}
}

// changes returns the writes that are due, by account. It takes the most urgent first, until the
// rate limit is reached. The last writes of a tracker, with a pause of 0, have no limit.
func (t *Tracker) changes(now time.Time, r *fleet.Report, pause time.Duration) map[string][]change {
	type candidate struct {
		e    *entry
		is   *fleet.Edge
		soon int
	}
	var due []candidate
	unhealthy := int64(0)
	list := map[string][]change{}
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range r.Edges {
		is := &r.Edges[i]
		if is.State == fleet.Silent || is.State == fleet.Behind {
			unhealthy++
		}
		e := t.edges[idOf(is)]
		if e == nil {
			continue
		}
		e.sample(now, is)
		e.noteAbsence(now, is)
		if how := e.due(now, is, pause); how > never {
			due = append(due, candidate{e, is, how})
		}
	}
	t.curve.Note(now, unhealthy)
	for id, e := range t.edges {
		if e.gone && e.key == "" { // the bucket has no record of this edge, so there is nothing to delete
			delete(t.edges, id)
		} else if e.gone {
			list[id.account] = append(list[id.account], change{key: e.key, of: id})
		}
	}
	slices.SortFunc(due, func(a, b candidate) int {
		return cmp.Or(cmp.Compare(b.soon, a.soon), a.e.wrote.Compare(b.e.wrote))
	})
	for _, c := range due {
		if pause > 0 && c.soon == sometime && t.budget.TokensAt(now) < writeBurst/2 { // the rest is for changes of state
			break
		}
		is := *c.is
		is.History = trim(c.e.curve.Values())
		is.Completeness = nil // they would be stale
		is.DropDetails()      // the hub's clients read the bucket
		doc, err := json.Marshal(&is)
		if err != nil || pause > 0 && !t.budget.AllowN(now, min(len(doc), writeBurst)) {
			break
		}
		id, at := idOf(&is), key(&is)
		if c.e.key != "" && c.e.key != at { // the edge was renamed, so its record has a new key
			list[id.account] = append(list[id.account], change{key: c.e.key, of: id})
		}
		list[id.account] = append(list[id.account], change{key: at, value: doc, of: id, edge: c.is})
	}
	return list
}

// trim removes the leading samples of a backlog history whose value is unknown.
func trim(history []*int64) []*int64 {
	for len(history) > 0 && history[0] == nil {
		history = history[1:]
	}
	return history
}

// hubKey is the key under which the hub stores its own heartbeat record, in the key-value bucket of
// the global account.
const hubKey = "hub"

// heartbeat is the record that the hub writes periodically to show when it was last running.
type heartbeat struct {
	Time time.Time `json:"time"` // when the hub was last known to be running
	fleet.Hub
}

// writeHeartbeat records in the bucket that the hub is running. The record also holds the history
// of the number of silent or lagging edges.
func (t *Tracker) writeHeartbeat(now time.Time) {
	hub := heartbeat{Time: now.Round(0), Hub: t.o.Hub()}
	t.mu.Lock()
	hub.Started, hub.Stopped, hub.History = t.started.Round(0), t.stopped, trim(t.curve.Values())
	any := len(t.edges) > 0
	t.mu.Unlock()
	if !any {
		return
	}
	hub.Streams = []fleet.Stream{}
	doc, err := json.Marshal(&hub)
	if err == nil && t.put(accounts.Global, now, []change{{key: hubKey, value: doc}}) == nil {
		t.lastHeartbeat = now
	}
}
