package tracker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/transfer"
)

// Bucket is the name of the key-value bucket. Each account that edges write to has one, unless the
// account has stream limits. The edges of such an account are in the global account's bucket, with
// the account's name as a key prefix.
const Bucket = api.EdgesBucket

// Stream is the name of the bucket's stream.
const Stream = "KV_" + Bucket

// logInterval is the least time between two warnings about the same bucket.
const logInterval = time.Hour

// bucketAccount returns the account whose key-value bucket holds the records of the edges that
// write to the given account.
func (t *Tracker) bucketAccount(account string) string {
	if account == accounts.Global {
		return account
	}
	if u := t.o.Engine.Usage(account); u == nil || u.Limits.MaxStreams >= 0 || u.Limits.MaxStore >= 0 || u.Limits.MaxBytesRequired {
		return accounts.Global
	}
	return account
}

// put writes changes to the account's bucket atomically, and returns when they are durable.
func (t *Tracker) put(account string, now time.Time, list []change) error {
	if !t.o.Engine.Serves(account) {
		return api.ErrNotEnabledForAccount // the account is disabled, so its edges are not connected
	}
	home, behind := t.bucketAccount(account), ""
	if home != account {
		behind = tokens(account) + "."
	}
	records := make([]Record, len(list))
	for i, c := range list {
		records[i] = Record{behind + c.key, now, c.value}
	}
	err := t.o.Buckets.Write(home, records)
	passing := isPassing(err)
	t.noteWrite(accounts.Label(home, Bucket), now, err, passing)
	if err == nil {
		return nil
	}
	t.refused = t.refused || !passing
	if errors.Is(err, api.ErrStreamNotFound) { // a client has deleted the key-value bucket
		t.rewriteAll()
		return err
	}
	if !passing && now.Sub(t.failed[home]) > logInterval {
		t.failed[home] = now
		t.log.Warn("cannot save the edges' state; the hub keeps it in memory until it stops", "bucket", accounts.Label(home, Bucket), "error", err)
	}
	return err
}

// rewriteAll makes the next scan write the records of all edges to the key-value buckets again.
func (t *Tracker) rewriteAll() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, e := range t.edges {
		e.wrote, e.key = time.Time{}, ""
	}
}

// load reads the records of all edges from the key-value buckets.
func (t *Tracker) load() {
	all, err := t.o.Buckets.Read()
	if err != nil {
		t.log.Warn("cannot read the saved state of some edges", "error", err)
	}
	for account, records := range all {
		for _, r := range records {
			t.read(account, r.Key, r.Time, r.Value)
		}
	}
	for _, e := range t.edges {
		e.markOffline(t.stopped)
		e.downtime = gap{t.stopped, t.started}
	}
}

func (t *Tracker) read(account, key string, at time.Time, value []byte) {
	now := t.started.Round(0)
	past := func(at time.Time) time.Time { // the clock may have been ahead when the record was written
		if at.After(now) {
			return now
		}
		return at
	}
	at = past(at)
	if key == hubKey {
		var was heartbeat
		if account == accounts.Global && json.Unmarshal(value, &was) == nil { // `storage move` may have taken an old one to another account
			t.stopped, t.curve = past(was.Time), fleet.CurveOf(past(was.Time), was.History)
		}
		return
	}
	var was fleet.Edge
	if err := json.Unmarshal(value, &was); err != nil || was.ID == "" {
		t.log.Warn("cannot read the saved state of an edge", "bucket", Bucket, "key", key, "error", err)
		return
	}
	was.Seen = past(was.Seen)
	if account != accounts.Global {
		was.Account = account
	} else if was.Account != "" {
		key = strings.TrimPrefix(key, tokens(was.Account)+".")
	}
	if had := t.edges[idOf(&was)]; had != nil && had.wrote.After(at) { // skip an older record of the same edge, left in another bucket when the account's limits were added or removed
		return
	}
	e := &entry{edge: was, stored: was, key: key, wrote: at, curve: fleet.CurveOf(at, was.History)}
	e.stored.History, e.edge.History, e.edge.Verdict, e.edge.Refused = nil, nil, fleet.Verdict{}, ""
	e.loadDamage()
	e.loadLosses()
	t.edges[idOf(&was)] = e
}

// markOffline adjusts an entry that was loaded from the bucket. An edge that was stored as online
// is assumed to have stayed connected until the hub stopped.
func (e *entry) markOffline(stopped time.Time) {
	if !e.edge.Online {
		return
	}
	first := fleet.Later(e.wrote, stopped.Add(-fleet.Slots*fleet.Step))
	for at := first; at.Before(stopped); at = at.Add(fleet.Step) {
		e.curve.Note(at, waiting(&e.stored))
	}
	if e.wrote.Before(stopped) {
		e.curve.Note(stopped, waiting(&e.stored))
		e.edge.Seen = stopped
	}
	e.edge.Online = false
}

// Guard wraps targets so that edges cannot export to the tracker's key-value buckets.
func Guard(s transfer.Targets) transfer.Targets { return guard{s} }

type guard struct{ transfer.Targets }

// Open implements [transfer.Targets].
func (g guard) Open(ctx context.Context, id *auth.Identity, o *frame.Offer) (transfer.Target, error) {
	if api.IsFleetStream(o.To) {
		return nil, &frame.Error{Code: frame.CodeDenied, Text: fmt.Sprintf("stream %q is written by the hub alone: export to another one", o.To)}
	}
	return g.Targets.Open(ctx, id, o)
}
