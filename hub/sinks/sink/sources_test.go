package sink

import (
	"slices"
	"testing"

	"petiole/internal/jetstream/api"
	feeds "petiole/internal/jetstream/origin"
	"petiole/internal/nats/wire"
)

func TestSourceMarks(t *testing.T) {
	sources := []*api.StreamSource{{Name: "A", FilterSubject: "x"}, {Name: "A", FilterSubject: "y"}, {Name: "B"}, {Name: "D", FilterSubject: "d.x"}, {Name: "D", FilterSubject: "d.*"}}
	for name, c := range map[string]struct {
		values []string // of the header Nats-Stream-Source; at "" the sink goes back
		want   []int    // the indexes of those that follow an event
	}{
		"two filters of one origin": {[]string{"A 5 x > x", "A 2 y > y", "B 1 > > z", "A 6 x > x"}, nil},
		"a restored origin":         {[]string{"B 5 > > z", "B 5 > > z", "B 6 > > z", "B 1 > > z", "B 2 > > z"}, []int{1, 3}},
		"an edited filter":          {[]string{"B 5 z > z", "B 1 > > z", "B 2 > > z"}, []int{1}},
		"an edit that goes on":      {[]string{"B 5 z > z", "B 6 > > z"}, nil},
		"overlapping filters":       {[]string{"D 5 d.x > z", "D 1 d.* > z", "D 2 d.* > z"}, []int{1}},
		"a restored hub":            {[]string{"B 5 > > z", "", "B 3 > > z"}, nil},
		"an edit after that":        {[]string{"B 5 z > z", "", "B 1 > > z"}, []int{2}},
		"no source of the stream":   {[]string{"C 5 > > z", "C 1 > > z", "B 5 > > z", "B 0 > > z", "B x > > z", "B"}, nil},
	} {
		b := Batch{Position: Position{State: State{Sources: sourcePositions{}}}}
		var got []int
		for i, value := range c.values {
			if value == "" {
				b.rewind(0, noon, "", noon)
			}
			header := wire.AppendHeader(nil, "Nats-Stream-Source", value)
			if r := b.Position.State.Sources.advance(header, sources); r != nil {
				got = append(got, i)
				b.recopy(r, noon)
				if b.Position.State.Sources.advance(header, sources) != nil {
					t.Errorf("%s: %q is refused after its event", name, value)
				}
			}
			if exported := wire.WithHeader(nil, header, "Petiole-Edge", "north"); b.Position.State.Sources.advance(exported, sources) != nil {
				t.Errorf("%s: an edge's source counts", name)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: events before %v, want %v", name, got, c.want)
		}
	}
}

func TestOnlyAnOriginThatWentBackIsCopiedAgain(t *testing.T) {
	const id = 7 | feeds.StoreRestore
	for name, c := range map[string]struct {
		branch epochs
		want   bool
	}{
		"a restart": {epochs{{ID: 1}, {ID: id, Version: 1, Last: 4}}, false},
		"a move":    {epochs{{ID: 1}, {ID: id, Last: 5}}, false},
		"a restore": {epochs{{ID: 1}, {ID: id, Last: 4}, {ID: id + 2, Version: 1, Last: 9}}, true},
	} {
		marks := sourcePositions{"A": {Seq: 5, Origin: originHistory{Identity: "x"}}}
		if r := marks.follow("A", historyOf("x", c.branch, false)); (r != nil) != c.want {
			t.Errorf("%s: %+v", name, r)
		}
	}
}
