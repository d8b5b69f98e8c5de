package storetest

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"petiole/storage"
)

// pair is a store and its model, for histories that are too long for rapid to generate step by
// step.
type pair struct {
	*testing.T
	h   Harness
	dir string
	s   storage.Store
	n   naive
	lsn storage.LSN
}

func newPair(t *testing.T, h Harness) *pair {
	p := &pair{T: t, h: h, dir: h.Dir()}
	p.open()
	t.Cleanup(func() { _ = p.s.Destroy() })
	return p
}

func (p *pair) open() {
	var err error
	if p.s, err = p.h.Open(p.dir); err != nil {
		p.Fatal(err)
	}
}

func (p *pair) do(o op) {
	want, _ := p.n.apply(o)
	if got, err := perform(p.s, o); got != want || err != nil {
		p.Fatalf("%+v = %d, %v, want %d", o, got, err, want)
	}
}

func (p *pair) put(subject string) {
	p.do(op{kind: "append", msg: storage.Message{Subject: subject, Time: 1}})
}

// checkpoint saves the store, and reopens it if reopen is set.
func (p *pair) checkpoint(reopen bool) {
	p.lsn++
	p.s.Freeze(p.lsn, nil)
	if err := p.s.Checkpoint(); err != nil {
		p.Fatal(err)
	}
	if reopen && p.h.Durable {
		if err := p.s.Close(); err != nil {
			p.Fatal(err)
		}
		p.open()
	}
}

// manySubjects tests pattern searches in a store with more subjects than it loads on opening.
// Between searches the subjects change, and move between memory and the file. The same patterns are
// used repeatedly, so that cached answers are checked too.
func manySubjects(t *testing.T, h Harness) {
	p, rnd := newPair(t, h), rand.New(rand.NewPCG(1, 2))
	subject := func() string {
		name := fmt.Sprintf("d%d.%d", rnd.IntN(30), rnd.IntN(40))
		return name + []string{"", "-x.k1", ".k1", ".k2", ".k1.z", ".k10", ".*"}[rnd.IntN(7)]
	}
	patterns := []string{"d7.>", "d1.*", "d1.*.k1", "*.3.k1", "*.*.k2", "d2.5.*", "*.*.*.z", "*.7.>", "d3.4.k1", "e.>", "*.*.*"}
	for round := range 5 {
		for range []int{9000, 400}[min(round, 1)] {
			p.put(subject())
		}
		for range 300 {
			p.do(op{kind: "remove", seq: p.n.msgs[rnd.IntN(len(p.n.msgs))].Seq})
		}
		for _, saved := range []bool{false, true} {
			if saved {
				p.checkpoint(round%2 == 0)
			}
			for _, pattern := range patterns {
				f := storage.Filter{Patterns: []string{pattern}}
				if rnd.IntN(4) == 0 {
					f.Patterns = append(f.Patterns, patterns[rnd.IntN(len(patterns))])
				}
				p.n.checkReads(t, p.s, f, []uint64{0, rnd.Uint64N(p.n.last), p.n.last - rnd.Uint64N(900)}[rnd.IntN(3)], 1)
			}
		}
	}
	p.n.checkAll(t, p.s)
}

// sparse overwrites the message of one subject thousands of times, between messages of other
// subjects that remain. Most sequences then hold no message.
func sparse(t *testing.T, h Harness) {
	p, rnd := newPair(t, h), rand.New(rand.NewPCG(3, 4))
	for range 40 {
		p.put(fmt.Sprint("k.", rnd.IntN(20)))
		for range []int{3, 200, 5000}[rnd.IntN(3)] {
			p.put("hot")
			p.do(op{kind: "trim", pattern: "hot", upto: p.n.last, keep: 1})
		}
		if rnd.IntN(3) == 0 && len(p.n.msgs) > 2 {
			p.do(op{kind: "remove", seq: p.n.msgs[rnd.IntN(len(p.n.msgs))].Seq})
		}
		p.n.checkAll(t, p.s)
		p.n.checkReads(t, p.s, storage.Filter{Patterns: []string{"k.*"}}, rnd.Uint64N(p.n.last), 1)
		gaps, st := uint64(0), p.s.State()
		for _, gap := range p.s.Gaps(0, st.Last) {
			gaps += gap.Len()
		}
		if gaps != st.Deleted {
			t.Fatalf("the gaps hold %d sequences, want %d", gaps, st.Deleted)
		}
	}
	p.checkpoint(true)
	p.n.checkAll(t, p.s)
}
