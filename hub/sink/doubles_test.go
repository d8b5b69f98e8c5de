package sink

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"petiole/internal/jetstream/command"
	"petiole/internal/protocol/wire"
	"petiole/storage"
)

func TestDoubles(t *testing.T) {
	for name, c := range map[string]struct {
		messages string // STREAM SEQUENCE TIME SUBJECT; a source has copied those of ALL
		want     []int  // the indexes of those with an event
	}{
		"a rule begins and ends":   {"R 1 1 a,R 2 2 a,REDUCED_S 1 1 a,REDUCED_S 2 3 a,R 3 3 a,R 4 4 a,REDUCED_S 1 1 a", []int{2, 4, 6}},
		"a rule for new readings":  {"R 1 1 a,REDUCED_S 1 2 a", nil},
		"two exports":              {"R 1 5 a,REDUCED_S 1 1 b,R 2 6 a,REDUCED_S 2 2 b", nil},
		"an export by subject":     {"EXPORT_S 1 5 a,REDUCED_S 1 1 a", nil},
		"a recreated aggregate":    {"ALL 1 1 a,ALL 2 2 a,ALL 1 3 a,ALL 2 4 a", []int{2}},
		"a resent aggregate":       {"ALL 1 1 a,ALL 2 2 a,ALL 1 1 a,ALL 2 2 a,ALL 3 3 a", nil},
		"a recreated plain stream": {"R 1 1 a,R 1 2 a", nil},
	} {
		var p Position
		var got []int
		for i, text := range strings.Split(c.messages, ",") {
			k, m := command.Annotation{Edge: "north"}, command.IngestMsg{}
			if _, err := fmt.Sscan(text, &k.Stream, &m.Seq, &m.Time, &m.Subject); err != nil {
				t.Fatal(err)
			}
			if k.Stream == "ALL" {
				m.Header = wire.AppendHeader(nil, "Nats-Stream-Source", "TILL 1 > > a")
			}
			b := Batch{Position: p, Rows: []Row{NewRow(&storage.Message{Subject: m.Subject, Header: k.Apply(&m).Header})}}
			b.noteDoubles(noon)
			p = b.Position
			if hasKind(b.Events, Doubles) {
				got = append(got, i)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: events at %v, want %v", name, got, c.want)
		}
	}
}
