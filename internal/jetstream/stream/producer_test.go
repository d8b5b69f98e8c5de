package stream

import (
	"math/rand/v2"
	"strconv"
	"testing"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
)

func produce(name string, seq, floor command.Sequence, data string) []byte {
	c := command.Produced{Producer: command.Producer{Name: name, Seq: seq, Floor: floor}, Time: 1, Subject: "a", Data: []byte(data)}
	return c.AppendTo(nil)
}

// The runs must answer like a plain set of sequences, in any order of arrival and across restarts.
func TestProducerRunsMatchSet(t *testing.T) {
	for seed := range uint64(40) {
		rng, m := rand.New(rand.NewPCG(seed, 0)), newMachine(t, nil)
		type model struct {
			floor command.Sequence
			has   map[command.Sequence]bool
		}
		models := map[string]*model{"p": {has: map[command.Sequence]bool{}}, "q": {has: map[command.Sequence]bool{}}}
		for step := range uint64(200) {
			name := []string{"p", "q"}[rng.IntN(2)]
			seq := command.Sequence{Epoch: 1 + step/50 + rng.Uint64N(2), Count: rng.Uint64N(12)}
			floor := command.Sequence{Epoch: step / 40, Count: rng.Uint64N(12)}
			want := models[name]
			repeat := want.has[seq] || seq.Compare(want.floor) < 0
			before := m.store.State().Msgs
			r := apply(t, m, produce(name, seq, floor, ""))
			if stored := m.store.State().Msgs > before; r.Duplicate != repeat || stored == repeat {
				t.Fatalf("seed %d, step %d: %v of %s: duplicate %v, stored %v, want duplicate %v", seed, step, seq, name, r.Duplicate, stored, repeat)
			}
			if !repeat {
				if want.has[seq] = true; floor.Compare(want.floor) > 0 {
					want.floor = floor
				}
			}
			if rng.IntN(30) == 0 {
				m = restarted(t, m)
			}
		}
	}
}

func TestRefusedSequenceIsNotRemembered(t *testing.T) {
	m := newMachine(t, func(c *api.StreamConfig) { c.MaxMsgs, c.MaxBytes, c.Discard = 1, 100, api.DiscardNew })
	seq := func(n uint64) command.Sequence { return command.Sequence{Epoch: 1, Count: n} }
	apply(t, m, produce("p", seq(1), seq(1), ""))
	if r := apply(t, m, produce("p", seq(1), seq(1), "")); !r.Duplicate || r.Refused != nil {
		t.Errorf("a repeat in a full stream: %+v", r)
	}
	if r := apply(t, m, produce("p", seq(2), seq(1), "")); r.Refused == nil || !Temporary(r.Refused) {
		t.Errorf("a new message in a full stream: %+v", r)
	}
	apply(t, m, (&command.Purge{}).AppendTo(nil))
	if r := apply(t, m, produce("p", seq(3), seq(1), string(make([]byte, 100)))); r.Refused == nil || Temporary(r.Refused) {
		t.Errorf("a message that is larger than the stream: %+v", r)
	}
	if r := apply(t, m, produce("p", seq(2), seq(1), "")); r.Seq != 2 {
		t.Errorf("the refused message, when there is room: %+v", r)
	}
}

// A producer's memory stays small while its floor rises, and the least recently used producer is the
// one to be forgotten, whether or not the stream has restarted.
func TestProducersAreBounded(t *testing.T) {
	m := newMachine(t, nil)
	at := func(name string, n uint64) *command.Producer {
		seq := command.Sequence{Epoch: 1, Count: n}
		return &command.Producer{Name: name, Seq: seq, Floor: seq}
	}
	m.AddProduced(at("busy", 0))
	m.AddProduced(at("idle", 0))
	m.AddProduced(at("third", 0))
	for n := range uint64(100) {
		m.AddProduced(at("busy", 2*n+2))
	}
	m = restarted(t, m)
	if runs := m.producers.byName["busy"].Value.(*producer).runs; len(runs) != 1 {
		t.Errorf("runs below the floor remain: %v", runs)
	}
	for i := range maxProducers - 2 {
		m.AddProduced(at(strconv.Itoa(i), 0))
	}
	for name, want := range map[string]bool{"busy": true, "idle": false, "third": true} {
		if got := m.HasProduced(at(name, 0)); got != want {
			t.Errorf("%s is remembered: %v", name, got)
		}
	}
}
