//go:build linux

package main

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// row is what a destination must say about a sale.
type row struct {
	edge   string
	micros int64
	sale
}

var escaped = strings.NewReplacer("\x00", `\x00`, "\xff", `\xff`)

func (s sale) row(edge string, stored time.Time) row {
	s.subject, s.note = escaped.Replace(s.subject), escaped.Replace(s.note)
	if !s.raw {
		s.payload = canonical([]byte(s.payload))
	}
	s.twin = false // no row shows it
	return row{edge, stored.UnixMicro(), s}
}

// canonical sorts the keys of JSON, and drops its white space.
func canonical(text []byte) string {
	var value any
	if json.Unmarshal(text, &value) == nil {
		text, _ = json.Marshal(value) // cannot fail for what was decoded
	}
	return string(text)
}

// line is a row or an event, as a destination has it.
type line struct {
	Time          time.Time
	Edge, Subject string
	Data          json.RawMessage
	Raw           []byte
	Headers       struct {
		Note string
		ID   string `json:"Nats-Msg-Id"`
	}

	Kind  string
	Count int
}

func (l line) row() row {
	s := sale{subject: l.Subject, note: l.Headers.Note, id: l.Headers.ID, payload: string(l.Raw), raw: l.Raw != nil}
	if !s.raw {
		s.payload = canonical(l.Data)
	}
	return row{l.Edge, l.Time.UnixMicro(), s}
}

// read returns a destination's rows and events as JSON lines.
func (w *world) read(sink string) (lines []byte) {
	if sink == table {
		return []byte(w.sql(`SELECT to_json(r) FROM (SELECT time, edge, subject, data, encode(raw, 'base64') AS raw, headers FROM sales) r;
			SELECT to_json(e) FROM petiole_sink_events e`))
	}
	rows, _ := filepath.Glob(filepath.Join(w.out, "*", "*.jsonl.gz"))
	events, _ := filepath.Glob(filepath.Join(w.out, "*.event"))
	for _, path := range append(rows, events...) {
		text, err := os.ReadFile(path)
		w.must(err)
		if filepath.Ext(path) == ".gz" {
			unzipped, err := gzip.NewReader(bytes.NewReader(text))
			w.must(err)
			text, err = io.ReadAll(unzipped)
			w.must(err)
		}
		lines = append(lines, text...)
	}
	return lines
}

// lose notes that the stream has lost rows before the sinks could write them.
func (w *world) lose(rows []row) {
	for _, r := range rows {
		w.want[r]--
	}
	w.missed += len(rows)
}

// settle waits until the status says that the sinks have written all.
func (w *world) settle(sinks ...string) {
	w.arrive()
	for _, name := range sinks {
		w.await(func() error {
			s, err := w.status(w.leader(), name)
			if err == nil && (s.Sequence != uint64(w.sold) || s.Waiting > 0 || s.Error != "") {
				return fmt.Errorf("sink %s is at %d of %d: %s", name, s.Sequence, w.sold, s.Summary)
			}
			return err
		})
	}
}

// anyGaps as world.missed allows gaps whose messages have come again.
const anyGaps = -1

// verify compares both destinations with what the shops have acknowledged. It does so only once,
// because the status must be true. It returns the number of events that both have together, by kind.
func (w *world) verify() map[string]int {
	w.settle(table, files)
	events := map[string]int{}
	for _, sink := range []string{table, files} {
		owed, missed := maps.Clone(w.want), 0
		for text := range bytes.Lines(w.read(sink)) {
			var l line
			w.must(json.Unmarshal(text, &l))
			if l.Kind == "" {
				owed[l.row()]--
				continue
			}
			events[l.Kind]++
			if l.Kind == "gap" {
				missed += l.Count
			}
		}
		if sink == table {
			w.excuseTwins(owed)
		}
		maps.DeleteFunc(owed, func(_ row, n int) bool { return n == 0 })
		for r, n := range owed {
			w.must(fmt.Errorf("sink %s has %d wrong rows; this one is there %d times, not %d: %#v", sink, len(owed), w.want[r]-n, w.want[r], r))
		}
		if missed != w.missed && w.missed != anyGaps {
			w.must(fmt.Errorf("the gaps of sink %s count %d messages, not %d", sink, missed, w.missed))
		}
	}
	return events
}

// verifyWith is like verify, and demands exactly these events.
func (w *world) verifyWith(want map[string]int) {
	if got := w.verify(); !maps.Equal(got, want) {
		w.must(fmt.Errorf("the destinations have the events %v, not %v", got, want))
	}
}
