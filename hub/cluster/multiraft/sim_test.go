package multiraft

import (
	"cmp"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"petiole/internal/testkit/effort"
	"petiole/storage/replication"
)

var (
	seeds     = flag.Uint64("seeds", 0, "how many seeds TestSimulation runs")
	firstSeed = flag.Uint64("seed", 1, "the first of them")
)

// TestSimulation runs clients against three groups while faults are injected at random, from a
// seed. Raft's timeouts and the scheduler are not seeded, so reproducing a failure may take several
// runs with -count.
func TestSimulation(t *testing.T) {
	count := effort.Pick[uint64](2, 8)
	if testing.Short() {
		count = 2
	}
	acknowledged := 0
	for i := range cmp.Or(*seeds, count) {
		seed := *firstSeed + i
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			s := &simulation{rand: rand.New(rand.NewPCG(seed, 0))}
			simulate(t, 3+2*int(seed%2), seed, func(_ *testing.T, c *cluster) { s.run(c) })
			for _, id := range simGroups {
				acknowledged += s.check(t, s.history[id])
			}
		})
	}
	t.Logf("%d writes were acknowledged", acknowledged)
}

var simGroups = []ID{Meta, stream, stream + 1}

type simulation struct {
	*cluster
	rand  *rand.Rand
	clock atomic.Int64
	over  atomic.Bool

	historyMu sync.Mutex
	history   map[ID][]porcupine.Operation // the clients' operations by group; an operation's input is the value written, or 0 for a read
}

func (s *simulation) run(c *cluster) {
	s.cluster, s.history = c, map[ID][]porcupine.Operation{}
	s.create(Meta, s.nodes...)
	s.create(stream, s.nodes[:3]...)
	s.create(stream+1, s.nodes[len(s.nodes)-3:]...)
	var clients sync.WaitGroup
	stop := func() {
		s.over.Store(true)
		s.heal()
		clients.Wait()
	}
	defer stop()
	for _, id := range []ID{Meta, stream, stream, stream, stream + 1} {
		random := rand.New(rand.NewPCG(s.rand.Uint64(), 0))
		clients.Go(func() {
			for !s.over.Load() {
				s.operate(id, random)
			}
		})
	}
	for range 3 {
		s.stateSize.Store([]int64{0, 64 << 10, 1 << 30, 1 << 30}[s.rand.IntN(4)])
		for range 8 {
			for _, id := range simGroups {
				s.settled(id) // the result is ignored; the call also tells a new leader which members the group should have
			}
			s.fault()
			time.Sleep(time.Duration(s.rand.ExpFloat64() * float64(600*time.Millisecond)))
		}
		s.settle()
		s.harm()
	}
	s.settle()
	stop()
	for _, id := range simGroups {
		s.record(id, s.clock.Add(1), 0, outcome{applied: true, before: s.agree(id).Value})
	}
}

// operate reads or writes on any node that believes that it leads.
func (s *simulation) operate(id ID, random *rand.Rand) {
	time.Sleep(time.Duration(random.IntN(120_000/len(s.nodes))) * time.Microsecond)
	r := s.nodes[random.IntN(len(s.nodes))].machine(id)
	if r == nil || r.serving() == 0 {
		return
	}
	call := s.clock.Add(1)
	if random.IntN(4) == 0 {
		if value, err := r.read(); err == nil {
			s.record(id, call, 0, outcome{applied: true, before: value})
		}
		return
	}
	value := s.value.Add(1)
	if tag, err := r.propose(replication.Class(random.IntN(5)/2), value, 8+random.IntN(2000)); err == nil {
		s.record(id, call, value, <-tag)
	}
}

func (s *simulation) record(id ID, call int64, value uint64, o outcome) {
	op := porcupine.Operation{Input: value, Call: call, Output: o, Return: s.clock.Add(1)}
	if !o.applied {
		op.Return = math.MaxInt64
	}
	s.historyMu.Lock()
	defer s.historyMu.Unlock()
	s.history[id] = append(s.history[id], op)
}

// check tests a group's history for linearizability, and counts its acknowledged writes. A write
// returns the value that it replaced, so every lost write is detected.
func (*simulation) check(t *testing.T, history []porcupine.Operation) (writes int) {
	seen := map[any]bool{}
	for _, op := range history {
		if o := op.Output.(outcome); o.applied {
			seen[o.before] = true
			writes += int(min(op.Input.(uint64), 1))
		}
	}
	// Remove the writes with no visible effect from the history. An unanswered write that no client
	// has observed could have happened last, so it proves nothing. A write that was never accepted
	// must not be observed; removing it makes the check fail if it was.
	history = slices.DeleteFunc(history, func(op porcupine.Operation) bool {
		o := op.Output.(outcome)
		return !o.applied && (o.fate == replication.NotTaken || !seen[op.Input])
	})
	model := porcupine.Model{
		Init: func() any { return uint64(0) },
		Step: func(state, input, output any) (bool, any) {
			o := output.(outcome)
			return !o.applied || o.before == state, cmp.Or(input.(uint64), state.(uint64))
		},
	}
	if !porcupine.CheckOperations(model, history) {
		t.Errorf("a history of %d operations is not linearizable", len(history))
	}
	return writes
}

// pick returns a random group and a node. In half of the cases the node is that group's leader.
func (s *simulation) pick() (ID, *node) {
	id, n, leader := simGroups[s.rand.IntN(len(simGroups))], s.nodes[s.rand.IntN(len(s.nodes))], s.rand.IntN(2) == 0
	if r := s.serving(id); r != nil && leader {
		n = s.nodes[r.g.Self().Node()]
	}
	return id, n
}

// fault injects a fault that loses no durable data. Any number of them may overlap.
func (s *simulation) fault() {
	id, n := s.pick()
	r, kind := n.machine(id), s.rand.IntN(15)
	if *verbose {
		s.t.Logf("%v: fault %d, node %d, group %d", time.Now(), kind, n.id, id)
	}
	switch kind {
	case 0:
		crash(n)
	case 1:
		crash(n)
		for _, other := range s.nodes {
			if h := other.host.Load(); h != nil {
				h.NodeDown(n.id)
			}
		}
		n.boot()
	case 2:
		crash(s.nodes...)
		s.bootAll()
	case 3:
		s.isolate(n)
	case 4:
		n.cut[s.rand.IntN(len(s.nodes))].Store(true)
	case 5:
		n.paused.Store(true)
	case 6:
		n.disk.SetCapacity(1)
	case 7:
		n.syncTime.Store(s.rand.Int64N(int64(1500 * time.Millisecond)))
	case 8:
		if r != nil {
			s.wg.Go(func() { r.g.Transfer(s.t.Context(), 0) })
		}
	case 9:
		if r != nil {
			r.unsaving.Store(true)
		}
	case 10:
		if r != nil {
			r.Save()
		}
	case 11: // an absence that outlasts the log; the next fault may strike the catch-up
		s.heal()
		s.bootAll()
		crash(n)
		time.Sleep(6 * time.Second)
		n.boot()
	default:
		s.heal()
		s.bootAll()
	}
}

// settle ends all faults, waits until the groups are healthy, and removes former members. It fails
// the test if the faults have caused a replica to be lost.
func (s *simulation) settle() {
	s.heal()
	s.bootAll()
	for _, id := range simGroups {
		s.until(fmt.Sprint("group ", id), func() bool { return s.settled(id) })
		for _, n := range s.nodes {
			if !s.has(id, n) {
				s.must(n.host.Load().Remove(id))
			}
		}
	}
}

func (s *simulation) has(id ID, n *node) bool {
	return slices.ContainsFunc(s.members[id], func(r ReplicaID) bool { return r.Node() == n.id })
}

// harm damages one node's data or moves a replica. It does not wait for the repair, so the next
// faults overlap with it.
func (s *simulation) harm() {
	id, n := s.pick()
	kind := s.rand.IntN(5)
	if *verbose {
		s.t.Logf("%v: harm %d, node %d, group %d", time.Now(), kind, n.id, id)
	}
	switch {
	case kind < 2 && !s.has(id, n):
		s.replace(id, s.nodes[s.members[id][0].Node()], n)
	case kind < 2:
		r := n.machine(id)
		r.with(func() { r.broken = true })
		r.g.Damaged(errBroken)
	default:
		n.close() // close the node cleanly, because after a power cut, damage to the last batch would look like a torn write
		files := n.segments()
		if kind == 2 {
			n.disk.Lose(files[s.rand.IntN(len(files))])
		} else {
			for range 3 {
				n.disk.FlipAny(".wal")
			}
		}
		n.boot()
		for _, id := range simGroups {
			if s.has(id, n) && n.lost(id) {
				s.replace(id, n, n)
			}
		}
	}
}
