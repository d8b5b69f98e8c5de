package tracker

import (
	"testing"
	"time"

	"petiole/internal/fleet"
)

func TestLinkAtAChange(t *testing.T) {
	change := time.Now()
	at := func(seconds int) time.Time { return change.Add(time.Duration(seconds) * time.Second) }
	up := func(from int) *fleet.Edge { return &fleet.Edge{Connected: at(from), Online: true} }
	ended := func(from, to int) *fleet.Edge { return &fleet.Edge{Connected: at(from), Seen: at(to)} }
	earlier := &question{Connected: at(-60)}
	for name, c := range map[string]struct {
		present  []*fleet.Edge
		previous *question
		want     bool
	}{
		"no link":                          {nil, nil, false},
		"it stays up":                      {[]*fleet.Edge{up(-60)}, nil, true},
		"it begins after the change":       {[]*fleet.Edge{up(1)}, nil, false},
		"the plan restarts it":             {[]*fleet.Edge{ended(-60, 0), up(1)}, nil, true},
		"only the previous scan knows it":  {[]*fleet.Edge{up(1)}, earlier, true},
		"it has ended before, and returns": {[]*fleet.Edge{ended(-60, -2), up(1)}, earlier, false},
		"a refused dial":                   {[]*fleet.Edge{{Seen: at(0)}}, nil, false},
	} {
		if got := (sightings{c.present, c.previous}).linkedAt(change); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
