package sink

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"petiole/internal/jetstream/command"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

// rowOf takes "STREAM SEQUENCE SECOND SUBJECT", and after a slash the header Nats-Stream-Source.
func rowOf(t *testing.T, edge, text string, stored time.Time) Row {
	k, m := command.Annotation{Edge: edge}, command.IngestMsg{}
	text, source, sourced := strings.Cut(text, "/")
	if _, err := fmt.Sscan(text, &k.Stream, &m.Seq, &m.Time, &m.Subject); err != nil {
		t.Fatal(err)
	}
	m.Time = noon.Add(time.Duration(m.Time) * time.Second).UnixNano()
	if sourced {
		m.Header = wire.AppendHeader(nil, "Nats-Stream-Source", source)
	}
	return NewRow(&storage.Message{Time: stored.UnixNano(), Subject: m.Subject, Header: k.Apply(&m).Header})
}

func TestWarningsAboutEdges(t *testing.T) {
	const copies = "ALL 1 1 a/T 1 a > a x,ALL 2 2 a/T 2 a > a x,"
	for name, c := range map[string]struct {
		messages string // see rowOf; one arrives each second
		want     string // the indexes of those with an event, and its kind
	}{
		"a rule begins and ends":          {"R 1 1 a,R 2 2 a,REDUCED_S 1 1 a,REDUCED_S 2 3 a,R 3 3 a,R 4 4 a", "2doubles 4doubles"},
		"a rule for new readings":         {"R 1 1 a,REDUCED_S 1 2 a", ""},
		"two exports":                     {"R 1 5 a,REDUCED_S 1 1 b,R 2 6 a,REDUCED_S 2 6 b,R 3 6 a", ""},
		"a rule takes unacknowledged":     {"EXPORT_S 1 1 a,EXPORT_S 2 2 a,REDUCED_S 1 1 a,REDUCED_S 2 2 a", "2doubles"},
		"a second rule does":              {"REDUCED_S 1 1 a,EXPORT_S 1 2 a,REDUCED_S 2 2 a", "2doubles"},
		"a rule takes a part":             {"EXPORT_S 1 1 a,EXPORT_S 3 3 b,REDUCED_S 1 2 a", ""},
		"a past rule and a restored hub":  {"R 1 1 a,REDUCED_S 1 2 a,R 3 3 a,R 1 1 a,R 2 2 a,R 3 3 a", "4doubles"},
		"resent changes":                  {"REDUCED_S 1 1 a,R 2 2 a,REDUCED_S 1 1 a", ""},
		"a recreated aggregate":           {copies + "ALL 1 3 a/T 1 a > a x,ALL 2 4 a/T 2 a > a x", "2doubles"},
		"a wider filter":                  {copies + "ALL 3 3 b/T 1 > > b x,ALL 4 4 a/T 2 > > a x", "3doubles"},
		"another aggregate":               {copies + "NEW 1 3 a/T 1 a > a x", "2doubles"},
		"a source after own messages":     {copies + "ALL 5 3 own,ALL 6 4 a/T 1 a > a x", "3doubles"},
		"the origin replaces its copy":    {copies + "T 1 0 a", "2doubles"},
		"a copy replaces its origin":      {"T 1 0 a,T 2 0 a," + copies + "ALL 3 3 a/T 3 a > a x", "2doubles"},
		"a resent aggregate":              {copies + copies + "ALL 3 3 a/T 3 a > a x", ""},
		"one batch of a source, resent":   {"ALL 1 1 a/T 1 a > a,ALL 2 1 a/T 2 a > a,ALL 2 1 a/T 2 a > a", ""},
		"two filters":                     {copies + "ALL 3 3 b/T 1 b > b x", ""},
		"two origins":                     {copies + "ALL 3 3 a/T2 1 a > a y", ""},
		"a recreated origin":              {copies + "ALL 3 3 a/T 1 a > a y", ""},
		"a recreated plain stream":        {"R 1 1 a,R 1 2 a", ""},
		"a clock that was once ahead":     {"R 1 900 a,R 2 900 a,R 3 900 a,R 4 900 a", "2clock"},
		"a clock that is ahead":           {"R 1 900 a,R 2 900 a,R 3 902 a,R 4 902 a", ""},
		"a late batch, resent":            {"R 1 1 a,R 2 1 a,R 3 1 a,R 1 1 a,R 2 1 a", ""},
		"a restore while the time stands": {"R 1 1 a,R 2 1 a,R 3 1 a,R 2 1 a,R 3 1 a", "3possible_gap"},
	} {
		var p Position
		var got []string
		marks := decodeExports(nil)
		for i, text := range strings.Split(c.messages, ",") {
			now := noon.Add(time.Duration(i) * time.Second)
			p.Sequence++
			b := Batch{Position: p, Rows: []Row{rowOf(t, "north", text, now)}}
			marks.note(&b, now)
			p = b.Position
			for _, e := range b.Events {
				got = append(got, fmt.Sprint(i, e.Kind))
			}
		}
		if text := strings.Join(got, " "); text != c.want {
			t.Errorf("%s: events %q, want %q", name, text, c.want)
		}
	}
}

func TestMarksOfAFleetAreSavedNowAndThen(t *testing.T) {
	marks, b := decodeExports(nil), Batch{}
	commit := func(now time.Time, rows ...Row) (saved bool) {
		before := b.Position.Exports
		b = Batch{Position: b.Position, Rows: rows}
		b.Position.Sequence += uint64(len(rows))
		marks.note(&b, now)
		return !bytes.Equal(before, b.Position.Exports)
	}
	var fleet []Row
	for i := range 400 {
		fleet = append(fleet, rowOf(t, fmt.Sprint(i), "POS 1 1 a", noon))
	}
	commit(noon, fleet...)
	for i := range 100 {
		if commit(noon, rowOf(t, fmt.Sprint(i), "POS 2 2 a", noon)) {
			t.Fatalf("sale %d has saved the marks", i)
		}
	}
	if !commit(noon.Add(heartbeat)) || commit(noon.Add(2*heartbeat)) {
		t.Error("only the first heartbeat should save the marks")
	}
	marks = decodeExports(b.Position.Exports)
	if !commit(noon, rowOf(t, "99", "REDUCED_S 1 2 a", noon)) || !hasKind(b.Events, Doubles) {
		t.Errorf("the next writer has the events %v", b.Events)
	}
}
