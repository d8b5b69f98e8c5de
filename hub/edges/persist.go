package edges

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"petiole/internal/accounts"
	"petiole/internal/fleet"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/transfer"
)

// Bucket is the name of the key-value bucket, in each account whose streams edges fill. Where
// these are limited, those of the account are left to it, and its edges are in the bucket of the
// account that every hub has, behind its name.
const Bucket = "petiole-edges"

// Stream is the name of the bucket's stream.
const Stream = "KV_" + Bucket

const (
	subjectPrefix = "$KV." + Bucket + "."
	// markerKey is the metadata key that tells the hub's bucket from one of that name that somebody
	// else has made.
	markerKey = "petiole.edges"
)

// logInterval is after how long trouble with a bucket is logged again.
const logInterval = time.Hour

// bucketAccount returns in whose bucket the edges of an account are.
func (b *Tracker) bucketAccount(account string) string {
	if account == accounts.Global {
		return account
	}
	if u := b.o.Engine.Usage(account); u == nil || u.Limits.MaxStreams >= 0 || u.Limits.MaxStore >= 0 || u.Limits.MaxBytesRequired {
		return accounts.Global
	}
	return account
}

// put writes changes to the account's bucket, all or none, and returns when they are durable.
func (b *Tracker) put(account string, now time.Time, list []change) error {
	if !b.o.Engine.Serves(account) {
		return api.ErrNotEnabledForAccount // it rests, and its edges are not connected
	}
	home, behind := b.bucketAccount(account), ""
	if home != account {
		behind = tokens(account) + "."
	}
	records := make([]Record, len(list))
	for i, c := range list {
		records[i] = Record{behind + c.key, now, c.value}
	}
	err := b.o.Buckets.Write(home, records)
	if err == nil {
		return nil
	}
	passing := errors.Is(err, jetstream.ErrClosed) || errors.Is(err, api.ErrClusterNotAvail)
	b.refused = b.refused || !passing
	if errors.Is(err, api.ErrStreamNotFound) { // somebody has deleted it
		b.rewriteAll()
		return err
	}
	if !passing && now.Sub(b.failed[home]) > logInterval {
		b.failed[home] = now
		b.log.Warn("cannot save the edges' state; the hub keeps it in memory until it stops", "bucket", accounts.Label(home, Bucket), "error", err)
	}
	return err
}

// rewriteAll has all edges written again.
func (b *Tracker) rewriteAll() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, e := range b.edges {
		e.wrote, e.key = time.Time{}, ""
	}
}

// load reads all buckets.
func (b *Tracker) load() {
	all, err := b.o.Buckets.Read()
	if err != nil {
		b.log.Warn("cannot read the saved state of some edges", "error", err)
	}
	for account, records := range all {
		for _, r := range records {
			b.read(account, r.Key, r.Time, r.Value)
		}
	}
	for _, e := range b.edges {
		e.markOffline(b.stopped)
	}
}

func (b *Tracker) read(account, key string, at time.Time, value []byte) {
	now := b.started.Round(0)
	past := func(t time.Time) time.Time { // the clock may have been ahead then
		if t.After(now) {
			return now
		}
		return t
	}
	at = past(at)
	if key == hubKey && account == accounts.Global {
		var was heartbeat
		if json.Unmarshal(value, &was) == nil {
			b.stopped, b.curve = past(was.Time), fleet.CurveOf(past(was.Time), was.History)
		}
		return
	}
	var was fleet.Edge
	if err := json.Unmarshal(value, &was); err != nil || was.ID == "" {
		b.log.Warn("cannot read the saved state of an edge", "bucket", Bucket, "key", key, "error", err)
		return
	}
	was.Seen = past(was.Seen)
	if account != accounts.Global {
		was.Account = account
	} else if was.Account != "" {
		key = strings.TrimPrefix(key, tokens(was.Account)+".")
	}
	if had := b.edges[idOf(&was)]; had != nil && had.wrote.After(at) { // from before the account had limits, or none
		return
	}
	e := &entry{edge: was, stored: was, key: key, wrote: at, curve: fleet.CurveOf(at, was.History)}
	e.stored.History, e.edge.History, e.edge.Verdict, e.edge.Refused = nil, nil, fleet.Verdict{}, ""
	e.loadLosses()
	b.edges[idOf(&was)] = e
}

// markOffline makes of an edge as it was kept what is known of it now. One that was connected then was
// so until the hub stopped.
func (e *entry) markOffline(stopped time.Time) {
	if !e.edge.Online {
		return
	}
	for at := later(e.wrote, stopped.Add(-fleet.Slots*fleet.Step)); at.Before(stopped); at = at.Add(fleet.Step) {
		e.curve.Note(at, waiting(&e.stored))
	}
	if e.wrote.Before(stopped) {
		e.curve.Note(stopped, waiting(&e.stored))
		e.edge.Seen = stopped
	}
	e.edge.Online = false
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// Guard returns a sink that lets edges export to all streams but the bucket.
func Guard(s transfer.Sink) transfer.Sink { return guard{s} }

type guard struct{ transfer.Sink }

// Open implements [transfer.Sink].
func (g guard) Open(ctx context.Context, id *auth.Identity, o *frame.Offer) (transfer.Target, error) {
	if o.To == Stream {
		return nil, &frame.Error{Code: frame.CodeDenied, Text: fmt.Sprintf("stream %q is written by the hub alone: export to another one", Stream)}
	}
	return g.Sink.Open(ctx, id, o)
}
