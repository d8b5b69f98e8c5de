//go:build linux

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/nats-io/nkeys"

	"petiole/hub"
	"petiole/hub/fleet/ingest"
	"petiole/hub/fleet/tracker"
	"petiole/internal/config"
	"petiole/internal/jetstream"
	"petiole/internal/nats/access/accounts"
	"petiole/node"
)

// A completeness log's past has the form and the size of one that has lived through 1,000 days.
const (
	gaps, swaps = 33, 3
	day         = 24 * time.Hour
	keptMarks   = 31
)

// age gives each completeness log a past while the hub is stopped. The sink then rebuilds its periods. All sites link again.
func (w *world) age() {
	w.eachSite((*site).stop)
	w.stopHub()
	w.ageBooks()
	w.sql("TRUNCATE petiole_periods")
	w.eachSite((*site).start) // before the hub, or their attempts to connect would take the descriptors of later sites' stores
	w.startHub()
	w.sell()
	w.awaitSales()
	w.Must(w.poll(func() error {
		closed := int(w.number("SELECT count(*) FROM petiole_periods WHERE cause = 'reused_id'"))
		if closed < gaps*len(w.fleet) {
			return fmt.Errorf("the table has %d of %d closed gaps", closed, gaps*len(w.fleet))
		}
		return nil
	}))
}

// ageBooks runs the nodes in this process, without edges and sinks, because only a hub can write the completeness logs.
func (w *world) ageBooks() {
	var nodes []*node.Node
	for _, n := range w.office.Nodes {
		cfg, err := config.Load(w.office.Config(n), config.Hub)
		w.Must(err)
		cfg.Edges, cfg.Sinks = nil, nil
		node, err := node.Start(hub.Program(), cfg, slog.New(slog.DiscardHandler))
		w.Must(err)
		defer func() { w.Must(node.Stop()) }()
		nodes = append(nodes, node)
	}
	var engine *jetstream.Engine
	var bucket *jetstream.Stream
	w.Await(func() error {
		for _, n := range nodes {
			ctx, cancel := context.WithTimeout(w.Ctx, 5*time.Second)
			st, ok := n.Engine.StreamOf(accounts.Global, tracker.CompletenessStream)
			leads := ok && ingest.Confirm(ctx, st) == nil
			cancel()
			if leads {
				engine, bucket = n.Engine, st
				return nil
			}
		}
		return errors.New("no node leads the books")
	})
	records, err := tracker.ReadBucket(bucket)
	w.Must(err)
	if len(records) != len(w.fleet) {
		w.Must(fmt.Errorf("the hub has saved %d of %d books", len(records), len(w.fleet)))
	}
	now := time.Now().UTC().Truncate(time.Microsecond)
	for i := range records {
		start := now.Add(-1001*day - time.Duration(i)*41*time.Second)
		records[i].Value, err = aged(records[i].Value, start, now)
		w.Must(err)
	}
	for batch := range slices.Chunk(records, 20) {
		w.Must(tracker.WriteBucket(engine, bucket, batch))
	}
}

// object is a part of a completeness log's JSON record.
type object = map[string]any

// aged returns the record of a completeness log that has one line, with a past from start on.
func aged(record []byte, start, now time.Time) ([]byte, error) {
	var book object
	var parts struct{ Lines []object }
	if err := errors.Join(decode(record, &book), decode(record, &parts)); err != nil {
		return nil, err
	}
	if len(parts.Lines) != 1 {
		return nil, fmt.Errorf("a young book has other than one line: %s", record)
	}
	present := parts.Lines[0]
	marks, _ := present["marks"].([]any)
	if len(marks) == 0 {
		return nil, fmt.Errorf("a young book has no mark: %s", record)
	}
	newest := marks[len(marks)-1].(object)
	dailyMarks := func(last time.Time) (list []object) {
		for i := range keptMarks {
			ago := time.Duration(keptMarks-1-i) * day
			list = append(list, object{"t": last.Add(-ago), "e": newest["e"], "s": 1})
		}
		return list
	}
	share := func(part float64, of int) time.Time {
		return start.Add(time.Duration(part/float64(of)*950*24) * time.Hour)
	}

	var lines, found, closures []object
	for i := range swaps {
		at := share(float64(i)+0.9, swaps)
		line, err := replacedLine(at)
		if err != nil {
			return nil, err
		}
		line["marks"] = dailyMarks(at)
		lines = append(lines, line)
		closures = append(closures, signed(at, at.Add(2*time.Hour), at.Add(150*time.Minute)))
	}
	for i := range gaps {
		since := share(float64(i)+0.3, gaps)
		until := since.Add(15 * time.Minute)
		found = append(found, object{"since": since, "until": until, "state": "gap", "cause": "reused_id", "missing": 1, "found": until, "device": present["device"]})
		closures = append(closures, signed(since, until, since.Add(day)))
	}
	slices.SortFunc(closures, func(a, b object) int { return a["closed_at"].(time.Time).Compare(b["closed_at"].(time.Time)) })
	present["marks"] = append(dailyMarks(now.Add(-day))[1:], newest)
	book["lines"], book["gaps"], book["closures"] = append(lines, present), found, closures
	return json.Marshal(book)
}

// decode keeps all digits of an epoch.
func decode(record []byte, into any) error {
	d := json.NewDecoder(bytes.NewReader(record))
	d.UseNumber()
	return d.Decode(into)
}

// replacedLine returns the line of a computer that failed at a time, and was replaced two hours later.
func replacedLine(at time.Time) (object, error) {
	pair, err := nkeys.CreateUser(nkeys.AlgEd25519)
	if err != nil {
		return nil, err
	}
	key, err := pair.PublicKey()
	period := signed(at, at.Add(150*time.Minute), at.Add(150*time.Minute))
	period["state"], period["cause"] = "closed", "edge_replaced"
	return object{
		"device": key, "losses": object{">SALES": object{"epoch": 557385}},
		"reached": at, "proven": at, "connected": at, "seen": at, "stopped": at,
		"invited": at.Add(115 * time.Minute), "out": at.Add(2 * time.Hour), "end": "signed", "signed": period,
	}, err
}

func signed(since, until, at time.Time) object {
	return object{"since": since, "until": until, "closed_by": "root", "closed_at": at, "reason": "keyed in from the till roll"}
}
