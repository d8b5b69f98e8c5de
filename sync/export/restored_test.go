package export

import (
	"testing"

	"petiole/internal/jetstream/command"
	"petiole/sync/frame"
)

type restoredSource struct {
	Source
	lineage command.Lineage
}

func (s *restoredSource) Lineage() *command.Lineage { return &s.lineage }

type formerStates struct {
	StateStore
	values map[string][]byte
}

func (s formerStates) Get(key string) ([]byte, error) { return s.values[key], nil }

func TestSkipRestored(t *testing.T) {
	first, second := frame.UID{1}, frame.UID{2}
	src := &restoredSource{lineage: command.Lineage{Restores: []command.Restore{{UID: first, Last: 10}, {UID: second, Last: 20}}}}
	here := []State{{UID: first}, {UID: second}}
	const before = 3
	for name, c := range map[string]struct {
		states []State
		hub    []frame.OtherStream
		want   uint64
	}{
		"the hub has more":      {here, []frame.OtherStream{{UID: second, Through: 30}}, 21},
		"the hub has less":      {here, []frame.OtherStream{{UID: first, Through: 30}, {UID: second, Through: 15}}, 16},
		"only the first stream": {here, []frame.OtherStream{{UID: first, Through: 30}}, 11},
		"the hub has lost them": {here, nil, 1},
		"another store":         {nil, []frame.OtherStream{{UID: second, Through: 30}}, before},
		"sequences used twice":  {[]State{{UID: second, Regressions: 1}}, []frame.OtherStream{{UID: second, Through: 30}}, before},
	} {
		states, st := formerStates{values: map[string][]byte{}}, State{Origin: before}
		for _, s := range c.states {
			s.Incarnation, s.Base, s.Origin = 1, 1, 1
			states.values[Key(s.UID, "HUB")] = s.Encode()
		}
		if SkipRestored(&st, src, states, "HUB", c.hub); st.Origin != c.want {
			t.Errorf("%s: the export begins at %d, want %d", name, st.Origin, c.want)
		}
	}
}
