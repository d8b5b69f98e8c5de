package export

import (
	"errors"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"petiole/internal/jetstream/exportdata"
	"petiole/internal/jetstream/exports"
	"petiole/sync/frame"
)

// model is a simulated hub that stores one export's position and follows the link's protocol.
type model struct {
	known bool
	pos   frame.Position
	data  []string
}

var errRefused = errors.New("refused")

var hashes = []exportdata.Hash{exportdata.SHA256, exportdata.XXH64}

func (h *model) apply(uid exportdata.UID, b *frame.Batch) error {
	n := frame.Position{Incarnation: b.Incarnation, Through: b.Through, Chain: b.Chain, Past: h.pos.Past, Gaps: h.pos.Gaps}
	n.Msgs = h.pos.Msgs + uint64(len(b.Msgs))
	for _, g := range b.Gaps {
		n.Gaps += g.Last - g.First + 1
	}
	switch {
	case h.known && b.Incarnation < h.pos.Incarnation:
		return errRefused
	case h.known && b.Incarnation == h.pos.Incarnation:
		if b.Through <= h.pos.Through {
			return nil
		}
		if b.First != h.pos.Through+1 || b.Prev != h.pos.Chain || b.Chain.Hash() != b.Prev.Hash() {
			return errRefused
		}
		n.History = append(n.History, h.pos.History[max(0, len(h.pos.History)-7):]...)
	case b.First != b.Base || b.Prev != exportdata.Seed(uid, b.Incarnation, b.Base):
		return errRefused
	case h.known:
		n.Past = append(slices.Clone(n.Past), frame.IncarnationEnd{Incarnation: h.pos.Incarnation, Through: h.pos.Through})
	}
	n.History = append(n.History, exportdata.ChainPoint{Through: b.Through, Chain: b.Chain})
	for _, m := range b.Msgs {
		h.data = append(h.data, string(m.Data))
	}
	h.known, h.pos = true, n
	return nil
}

func (h *model) clone() *model {
	c := *h
	c.data = slices.Clone(h.data)
	return &c
}

func (h *model) holds() map[string]int {
	held := map[string]int{}
	for _, d := range h.data {
		held[d]++
	}
	return held
}

// store is a running edge's store, or a backup of one.
type store struct {
	src     *fake
	state   State
	saved   State     // the state that a restart finds
	acked   [2]uint64 // acknowledged sequence, per hub
	noted   [2]uint64 // the value of the field acked that would survive a restart
	cut     bool      // this store may have diverged from a hub: it lost messages, was restored, or has a clone
	unsure  [2]bool   // for each hub: the store accepted that hub's position without being able to verify it
	rival   bool      // another store has connected to a hub since this one started
	stopped bool      // the store stopped because a clone runs
}

func (s *store) copy() *store {
	c := *s
	c.src, c.state, c.saved = s.src.clone(), s.saved.clone(), s.saved.clone()
	return &c
}

// snapshot copies the store with the memory of its process. The copy forgets the batches in flight.
func (s *store) snapshot() *store {
	c := s.copy()
	c.state, c.cut = s.state.clone(), true
	for i, r := range c.src.runs {
		if r.Sent != nil {
			c.src.runs[i].Sent = new(exports.Sent)
			c.src.runs[i].Sent.Acknowledge(r.Sent.Acknowledge(0))
		}
	}
	return c
}

func (s *store) save() { s.saved, s.noted = s.state.clone(), s.acked }

// open simulates a start of the program.
func (s *store) open() {
	s.src.reopen()
	s.state, s.acked, s.rival, s.stopped = s.saved.clone(), s.noted, false, false
}

// world simulates two hubs, an edge and copies of its store. One copy may run at the same time as
// the edge.
type world struct {
	t      *rapid.T
	stamp  int
	hash   exportdata.Hash // of the next connection
	hubs   [2]*model
	olds   [2]*model // backups of the hubs
	stores [2]*store // the edge, and a running clone or nil
	backup *store
	// doubled holds the messages that a hub may get twice: they were unacknowledged when the store
	// was copied.
	doubled [2]map[string]bool
	// removed holds the messages that some copy of the store has removed. If that copy removed them
	// before sending them, and this looks the same as a crash, other copies assume that they were
	// sent.
	removed map[string]bool
	counted map[string]bool // the messages that a decision has called possible repeats
}

func (w *world) remove(s *store, seq uint64) {
	if m, ok := s.src.msgs[seq]; ok {
		w.removed[string(m.Data)] = true
	}
	s.src.remove(seq)
}

// spare records that the messages that a hub lacks may later arrive from any copy of the store.
func (w *world) spare() {
	for i, h := range w.hubs {
		held := h.holds()
		for _, s := range []*store{w.backup, w.stores[0], w.stores[1]} {
			if s == nil {
				continue
			}
			for q, m := range s.src.msgs {
				if held[string(m.Data)] == 0 || q > s.noted[i] {
					w.doubled[i][string(m.Data)] = true
				}
			}
		}
	}
}

// replay connects a store to a hub and sends a limited number of small batches. With ackLost, the
// last batch is applied but its acknowledgement is lost.
func (w *world) replay(s *store, to, batches int, ackLost bool) {
	t, hub := w.t, w.hubs[to]
	if s == nil || s.stopped {
		return
	}
	s.state.Hash = w.hash
	d, err := Resume(s.state, s.src, hub.pos, hub.known)
	if errors.Is(err, ErrCopied) {
		if !s.rival {
			t.Fatalf("taken for a copy, though no other store runs: %+v", hub.pos)
		}
		s.stopped = true
		if err := s.src.NoteRuns(d.Runs...); err != nil {
			t.Fatal(err)
		}
		return
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("hub %d at %+v: %v from %d, incarnation %d: %s; runs %v", to, hub.pos, d.Action, d.Next, d.State.Incarnation, d.Reason, s.src.runs)
	if d.Action == Renew && !s.cut {
		t.Fatalf("new incarnation though nothing was lost: %s", d.Reason)
	}
	for q := d.Next; d.Action == Renew && q <= s.src.last; q++ {
		unknowable := s.rival && !d.Reverted && q > s.src.Opened() // a clone from this run has reached the hub first
		if q <= d.Unproven || unknowable {
			w.counted[string(s.src.msgs[q].Data)] = true
		}
	}
	s.state = d.State
	s.unsure[to] = s.unsure[to] || !d.Verified
	if s.acked[to] = d.Next - 1; d.Action == Start {
		s.acked[to] = 0
	}
	if len(d.Runs) > 0 {
		if err := s.src.NoteRuns(d.Runs...); err != nil {
			t.Fatal(err)
		}
		s.save()
	}
	for _, other := range w.stores {
		if other != nil && other != s {
			other.rival = true
		}
	}
	c := NewCursor(s.src, 1, &d, false, 0)
	for batches > 0 && c.Next() <= s.src.last {
		view := s.src.clone() // hide the stream's later messages, so that the batches are short
		view.last = min(view.last, c.Next()+uint64(rapid.IntRange(0, 9).Draw(t, "len")))
		c.src = view
		bs, err := c.Read(nil, 1)
		if err != nil || len(bs) != 1 {
			t.Fatalf("%d batches, %v", len(bs), err)
		}
		for _, b := range decode(t, bs) {
			if err := hub.apply(s.src.uid, b); err != nil {
				t.Fatalf("batch %d to %d of incarnation %d refused, hub at %+v", b.First, b.Through, b.Incarnation, hub.pos)
			}
		}
		if batches--; batches > 0 || !ackLost {
			s.state.Acknowledge(bs[0].End)
			d.Sent.Acknowledge(bs[0].End.Through)
			s.acked[to] = bs[0].End.Through
		}
	}
}

// arrived checks that a hub has all of a store's messages, and no duplicates other than those that
// w.doubled permits.
func (w *world) arrived(s *store, to int) {
	if s == nil || s.stopped {
		return
	}
	held := w.hubs[to].holds()
	for q, m := range s.src.msgs {
		if held[string(m.Data)] == 0 && !(s.unsure[to] && w.removed[string(m.Data)]) {
			w.t.Fatalf("message %d is not at hub %d; edge %+v, runs %v, hub %+v", q, to, s.state, s.src.runs, w.hubs[to].pos)
		}
	}
	for d, n := range held {
		if n > 1 && (!w.doubled[to][d] || !w.counted[d]) {
			w.t.Fatalf("%q is at hub %d %d times; counted: %v", d, to, n, w.counted[d])
		}
	}
}

// TestHistory plays random sequences of events on edges and hubs: publishes, removals, outages,
// crashes, loss of the newest messages, restores, reverted machines, running clones, changes of the hash, and moves to another
// hub and back. A hub must get every message that the edge holds. It may get a message twice only if that
// was unacknowledged when the store was copied, and is counted. Two running clones must stop displacing each other.
func TestHistory(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := &world{t: t, doubled: [2]map[string]bool{{}, {}}, removed: map[string]bool{}, counted: map[string]bool{}}
		for i := range w.hubs {
			w.hubs[i] = &model{}
		}
		w.hash = rapid.SampledFrom(hashes).Draw(t, "hash")
		src := newFake()
		state := Begin(src.uid, src.DurableState())
		w.stores[0] = &store{src: src, state: state, saved: state.clone()}
		// A copy of a store that never connected to a hub has no history of incarnations, and so
		// looks like a store that lost it to damage. Connect once to avoid that case, which
		// TestResume covers.
		w.replay(w.stores[0], 1, 0, false)
		any := func(t *rapid.T) *store {
			if s := w.stores[rapid.IntRange(0, 1).Draw(t, "store")]; s != nil {
				return s
			}
			return w.stores[0]
		}
		hub := func(t *rapid.T) int { return max(0, rapid.IntRange(-2, 1).Draw(t, "hub")) }
		take := func(from *store) *store {
			s := from.copy()
			s.cut = true
			s.open()
			return s
		}
		publish := func(s *store) {
			for range rapid.IntRange(1, 20).Draw(t, "n") {
				w.stamp++
				s.src.stamp = w.stamp
				s.src.add(rapid.IntRange(0, 30).Draw(t, "size"))
			}
		}
		t.Repeat(map[string]func(*rapid.T){
			"publish": func(t *rapid.T) { publish(any(t)) },
			"revert": func(t *rapid.T) { // the machine has linked before its snapshot, and links before its next start
				s := w.stores[0]
				publish(s)
				if w.replay(s, 0, 1, false); s.stopped {
					return
				}
				back := s.snapshot()
				w.spare()
				publish(s)
				w.replay(s, 0, rapid.IntRange(0, 12).Draw(t, "batches"), false)
				if rapid.Bool().Draw(t, "restart") {
					s.open()
					publish(s)
					w.replay(s, 0, 1000, false)
					back.rival = true
				}
				w.stores[0] = back
				publish(back)
				w.replay(back, 0, 1000, false)
				w.arrived(back, 0)
			},
			"remove": func(t *rapid.T) {
				if s := any(t); s.src.last > 0 {
					w.remove(s, rapid.Uint64Range(1, s.src.last).Draw(t, "seq"))
				}
			},
			"limit": func(t *rapid.T) {
				s := any(t)
				for n := rapid.IntRange(1, 10).Draw(t, "n"); n > 0 && s.src.first <= s.src.last; n-- {
					w.remove(s, s.src.first)
				}
			},
			"replay": func(t *rapid.T) {
				w.replay(any(t), hub(t), rapid.IntRange(0, 5).Draw(t, "batches"), rapid.Bool().Draw(t, "lost"))
			},
			"arrive": func(t *rapid.T) {
				s, to := any(t), hub(t)
				w.replay(s, to, 1000, false)
				w.arrived(s, to)
			},
			"hash": func(t *rapid.T) { w.hash = rapid.SampledFrom(hashes).Draw(t, "hash") },
			"save": func(t *rapid.T) { any(t).save() },
			"crash": func(t *rapid.T) {
				s := any(t)
				if s.open(); s.cut {
					w.spare()
				}
			},
			"restart": func(t *rapid.T) { s := any(t); s.save(); s.open() },
			"tail lost": func(t *rapid.T) {
				s := any(t)
				if s.src.last == 0 {
					return
				}
				s.cut = true
				to := rapid.Uint64Range(s.src.last-min(s.src.last, 20), s.src.last).Draw(t, "to")
				for ; s.src.last > to; s.src.last-- {
					delete(s.src.msgs, s.src.last)
				}
				s.src.first = min(s.src.first, s.src.last+1)
				s.open()
				w.spare()
			},
			"back up": func(t *rapid.T) { w.backup = any(t).copy(); w.spare() },
			"restore": func(*rapid.T) {
				if w.backup != nil {
					w.stores[0] = take(w.backup)
				}
			},
			"run a copy": func(*rapid.T) {
				if w.backup != nil {
					w.stores[1] = take(w.backup)
					w.stores[0].cut = true
				}
			},
			"stop the copy": func(*rapid.T) { w.stores[1] = nil },
			"back up hub":   func(t *rapid.T) { i := hub(t); w.olds[i] = w.hubs[i].clone() },
			"restore hub": func(t *rapid.T) {
				if i := hub(t); w.olds[i] != nil {
					w.hubs[i] = w.olds[i].clone()
					w.spare()
				}
			},
			"delete the hub's stream": func(t *rapid.T) { w.hubs[hub(t)] = &model{}; w.spare() },
			"":                        func(*rapid.T) {},
		})
		for range 3 { // the random events may have stopped in any state, so let the stores reconnect a few times
			for _, s := range w.stores {
				w.replay(s, 0, 1000, false)
				w.arrived(s, 0)
			}
		}
		rest := len(w.hubs[0].data)
		for range 3 {
			for _, s := range w.stores {
				w.replay(s, 0, 1000, false)
			}
		}
		if n := len(w.hubs[0].data); n != rest {
			t.Fatalf("the hub goes on growing, from %d to %d messages, though nothing is published", rest, n)
		}
	})
}
