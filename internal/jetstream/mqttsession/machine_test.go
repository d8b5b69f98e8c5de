package mqttsession

import (
	"bytes"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"petiole/internal/jetstream/command"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/mqttheader"
	"petiole/storage"
	"petiole/storage/memstore"
)

var seeds = flag.Int("seeds", 12, "number of random walks")

// keyed gives a store in memory the keyed state of a file.
type keyed struct {
	storage.Store
	kvs map[string][]byte
}

func (k *keyed) KVs(_ string, fn func(string, []byte) error) error {
	for _, key := range slices.Sorted(maps.Keys(k.kvs)) {
		if err := fn(key, k.kvs[key]); err != nil {
			return err
		}
	}
	return nil
}

// queue is a machine with its stream, and its own observer.
type queue struct {
	*Machine
	t                  *testing.T
	store              *keyed
	maxQueued, maxMsgs int
	maxBytes           uint64
	oldRules           bool
	tune               func(*Machine) // lowers limits; may be nil
	interest           int
	drops              []string
}

func newQueue(t *testing.T, maxQueued, maxMsgs int) *queue {
	q := &queue{t: t, store: &keyed{memstore.New(), map[string][]byte{}}, maxQueued: maxQueued, maxMsgs: maxMsgs}
	q.restore()
	return q
}

func (q *queue) Ready(*Session)                        {}
func (q *queue) Closed(*Session)                       {}
func (q *queue) Subscribed(_ *Subscription, delta int) { q.interest += delta }
func (q *queue) Connected(_ *Subscription, delta int)  { q.interest += delta << 16 }
func (q *queue) Waiting(string)                        {}
func (q *queue) Abandoned(string, []uint64)            {}

func (q *queue) Dropped(d Drop) {
	if !d.Removed {
		q.drops = append(q.drops, d.Filter)
	}
}

func (q *queue) check(err error) {
	q.t.Helper()
	if err != nil {
		q.t.Fatal(err)
	}
}

// restore replaces the machine with one that is read from a checkpoint.
func (q *queue) restore() {
	if q.Machine != nil {
		for _, kv := range q.Changes(nil) {
			if q.store.kvs[kv.Key] = kv.Value; kv.Value == nil {
				delete(q.store.kvs, kv.Key)
			}
		}
	}
	maxBytes := func() uint64 { return q.maxBytes }
	m, unreadable, err := Restore(Env{Store: q.store, Batch: 3, MaxBytes: maxBytes, Screens: func() bool { return !q.oldRules }, MaxQueued: func() int { return q.maxQueued }, Remove: func(seq uint64) error {
		_, err := q.store.Remove(seq)
		return err
	}})
	if q.check(err); len(unreadable) > 0 {
		q.t.Fatalf("unreadable: %q", unreadable)
	}
	if q.tune != nil {
		q.tune(m)
	}
	q.Machine, q.interest = m, 0
	m.Observe(q)
}

func (q *queue) apply(c interface{ AppendTo([]byte) []byte }) (stale bool) {
	q.t.Helper()
	stale, err := q.Apply(c.AppendTo(nil))
	q.check(err)
	return stale
}

func (q *queue) connect(id string, window uint16, subs ...Subscription) uint64 {
	epoch := q.Epoch() + 1
	q.apply(&command.SessionConnect{ClientID: id, Epoch: epoch, Expiry: Never, Window: window})
	q.apply(&Update{Epoch: epoch, Subscribed: subs})
	return epoch
}

func (q *queue) publish(subj string, e Envelope) { q.publishWith(subj, e, nil) }

// fleeting is the header of a message that expires after two seconds.
var fleeting = []byte(headerStart + mqttheader.Expiry + ": 2\r\n\r\n")

func (q *queue) publishWith(subj string, e Envelope, header []byte) {
	seq, err := q.store.Append(storage.Message{Subject: subj, Header: e.Wrap(nil, header)})
	q.check(err)
	if st := q.store.State(); st.Msgs > uint64(q.maxMsgs) {
		_, err = q.store.Remove(st.First)
		q.check(err)
	}
	q.check(q.Changed(seq))
}

func (q *queue) flights(id string) []Flight { return q.Get(id).Flights(0, maxInFlight) }

func (q *queue) seqs(id string) (list []uint64) {
	for _, f := range q.flights(id) {
		list = append(list, f.Seq)
	}
	return list
}

func sub(qos byte, subjects ...string) Subscription {
	return Subscription{Filter: subjects[0], Subjects: subjects, QoS: qos}
}

func equal[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("%s: got %+v, want %+v", what, got, want)
	}
}

// A machine that is restored again and again must stay equal to one that never is. Without limits,
// each session must get exactly the messages that matched one of its filters, in order.
func TestRandomWalk(t *testing.T) {
	for seed := range uint64(*seeds) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { walk(t, seed) })
	}
}

func walk(t *testing.T, seed uint64) {
	r, lossy := rand.New(rand.NewPCG(seed, 0)), seed%2 == 1
	maxQueued, maxMsgs := 1000, 1000
	if lossy {
		maxQueued, maxMsgs = 4+r.IntN(8), 8+r.IntN(16)
	}
	live, twin := newQueue(t, maxQueued, maxMsgs), newQueue(t, maxQueued, maxMsgs)
	if seed%4 == 3 {
		live.maxBytes, twin.maxBytes = uint64(40*maxMsgs), uint64(40*maxMsgs)
	}
	both := func(fn func(*queue)) { fn(live); fn(twin) }
	if seed%3 == 0 {
		both(func(q *queue) { q.tune = func(m *Machine) { m.maxTaken = 1 }; q.restore() })
	} else if lossy {
		both(func(q *queue) { q.tune = func(m *Machine) { m.minEntries = 3 }; q.restore() })
	}
	apply := func(c interface{ AppendTo([]byte) []byte }) { both(func(q *queue) { q.apply(c) }) }
	filters := []Subscription{
		sub(1, "a.>", "a"), sub(1, "a.b"), sub(1, ">"), sub(1, "*.b"),
		{Filter: "g", Subjects: []string{"a.b"}, Group: "g"},
		{Filter: "h", Subjects: []string{">"}, Group: "h"},
	}
	subjects := []string{"a", "a.b", "a.c", "c.b", "$x.b"}
	type owed struct {
		seq     uint64
		filters []string
	}
	ids, due, seen := []string{"x", "y", "z"}, map[string][]owed{}, map[string]uint64{}
	forget := func(id, filter string) {
		for i := range due[id] {
			due[id][i].filters = slices.DeleteFunc(due[id][i].filters, func(f string) bool { return f == filter })
		}
		due[id] = slices.DeleteFunc(due[id], func(o owed) bool { return len(o.filters) == 0 })
	}
	for step := range uint64(400) {
		id := ids[r.IntN(len(ids))]
		s, f := live.Get(id), filters[r.IntN(len(filters))]
		switch n := r.IntN(100); {
		case n < 40:
			subj, e := subjects[r.IntN(len(subjects))], Envelope{QoS: byte(1 + r.IntN(2)), Groups: []string{"g", "h"}[:r.IntN(3)]}
			if s != nil && s.Connected && n < 12 {
				e.Origin = Origin(id)
			}
			for s := range live.All() {
				o := owed{seq: live.store.State().Last + 1}
				for _, sub := range s.Subscriptions() {
					if sub.Group == "" && sub.QoS > 0 && (!sub.NoLocal || e.Origin != Origin(s.ClientID)) && matchesAny(sub.Subjects, subj) && guard.Accessible(sub.Access, subj) {
						o.filters = append(o.filters, sub.Filter)
					}
				}
				if len(o.filters) > 0 {
					due[s.ClientID] = append(due[s.ClientID], o)
				}
			}
			e.Millis = 300 * step
			both(func(q *queue) { q.publishWith(subj, e, [][]byte{fleeting, nil, nil}[n%3]) })
		case n < 43 && lossy:
			seq, whole := live.store.State().First+r.Uint64N(6), r.IntN(3) == 0
			both(func(q *queue) {
				if _, _ = q.store.Remove(seq); whole { // the message may be gone
					_, err := q.store.Purge("", seq, 0)
					q.check(err)
				}
				q.check(q.Changed(0))
			})
		case n == 43, n == 44:
			last := live.store.State().Last
			apply(&command.SessionSweep{Group: f.Group, Passed: []uint64{last - min(last, 4), last - min(last, 1)}})
		case s == nil, n < 50, !s.Connected && n < 60:
			clean := r.IntN(8) == 0
			if clean {
				due[id], seen[id] = nil, 0
			}
			apply(&command.SessionConnect{ClientID: id, Epoch: live.Epoch() + 1, Expiry: 9, Window: uint16(1 + r.IntN(3)), Clean: clean, Will: &Will{Subject: id}})
		case n > 90:
			p := []guard.Permission{{}, {Deny: []string{"a.b"}}, {Allow: []string{"a.*"}}, {Deny: []string{">"}}}[r.IntN(4)]
			apply(&Update{Epoch: s.Epoch, Yield: s.last%4 == 3, Grant: Grant{Expires: int64(s.last % 3)}, Permits: []Permit{{Filter: f.Filter, Access: guard.AccessTo(f.Subjects, "", []guard.Permission{p})}}})
		case !s.Connected:
		case n < 55:
			apply(&command.SessionClose{Epoch: s.Epoch, At: 5, Expiry: 9})
		case n < 66:
			f.QoS, f.Retained, f.NoLocal = byte(r.IntN(3)), r.IntN(6) == 0, f.Group == "" && r.IntN(2) == 0
			apply(&Update{Epoch: s.Epoch, Subscribed: []Subscription{f}, Opened: []Inbound{{Packet: uint16(n), Epoch: s.Epoch}}})
		case n < 69:
			forget(id, f.Filter)
			apply(&Update{Epoch: s.Epoch, Unsubscribed: []string{f.Filter}, Released: []uint16{uint16(n - 6)}})
		case n < 71:
			both(func(q *queue) { q.publish("a.b", Envelope{QoS: 1, Epoch: s.Epoch, Place: 7, Filter: f.Filter}) })
		default:
			u := &Update{Epoch: s.Epoch}
			for _, f := range filters {
				u.RetainedSent = append(u.RetainedSent, f.Filter)
			}
			if list := live.flights(id); len(list) > 0 && n < 78 {
				u.Received = []uint16{list[0].Packet}
			} else if len(list) > 0 {
				u.Completed = []uint16{list[r.IntN(len(list))].Packet}
			}
			if r.IntN(2) == 0 {
				u.Declined = slices.Concat(u.Received, u.Completed)
			}
			apply(u)
		}
		if r.IntN(4) == 0 {
			twin.restore()
		}
		if !bytes.Equal(live.Snapshot(), twin.Snapshot()) || live.store.State() != twin.store.State() || live.interest != twin.interest ||
			live.screenedEntries != twin.screenedEntries || live.screened != twin.screened {
			t.Fatal("the restored machine differs")
		}
		for s := range live.All() {
			id := s.ClientID
			equal(t, "info", twin.Info(twin.Get(id)), live.Info(s))
			for _, f := range s.Flights(seen[id], maxInFlight) {
				if seen[id] = f.Number; lossy || f.Via != "" {
					continue
				}
				if len(due[id]) == 0 || due[id][0].seq != f.Seq || !live.store.Has(f.Seq) {
					t.Fatalf("session %s gets message %d, and is owed %v", id, f.Seq, due[id])
				}
				due[id] = due[id][1:]
			}
			if sub, seq := twin.oldestShared(twin.Get(id).shared); sub != nil && s.hasRoom() {
				t.Fatalf("session %s has room, and the shared message %d waits", id, seq)
			}
			if !lossy && s.hasRoom() && len(due[id]) > 0 {
				t.Fatalf("session %s has room, and is owed %v", id, due[id])
			}
		}
	}
	for _, s := range slices.Collect(live.All()) {
		apply(&command.SessionClose{Epoch: s.Epoch, DropWill: true})
	}
	for live.Sweeping() {
		apply(new(command.SessionSweep))
	}
	twin.restore()
	equal(t, "messages, backlogs, interest and keys that remain",
		[]int{int(live.store.State().Msgs), len(live.backlogs), live.interest, len(twin.store.kvs)}, []int{0, 0, 0, 1})
}

func TestOldEpochIsRefused(t *testing.T) {
	q := newQueue(t, 9, 9)
	old := q.connect("c", 1, sub(2, "a"))
	q.publish("a", Envelope{QoS: 2})
	q.connect("c", 1)
	if !q.apply(&Update{Epoch: old, Completed: []uint16{1}}) || !q.apply(&command.SessionClose{Epoch: old}) {
		t.Fatal("a record of a connection that was taken over has been accepted")
	}
	equal(t, "a connect with a used epoch is stale", q.apply(&command.SessionConnect{ClientID: "d", Epoch: old}), true)
	equal(t, "in flight", q.seqs("c"), []uint64{1})
}

func TestOneCopyAtTheHighestQoS(t *testing.T) {
	q := newQueue(t, 9, 9)
	a, b, c := sub(1, "a.>"), sub(2, "*.b"), sub(0, "a.b")
	a.ID, b.NoLocal, c.ID, c.RetainAsPublished = 7, true, 3, true
	q.connect("c", 9, a, b, c)
	q.publish("a.b", Envelope{QoS: 2})
	q.publish("a.b", Envelope{QoS: 1})
	q.publish("$a.b", Envelope{QoS: 1})
	equal(t, "in flight", q.flights("c"), []Flight{{Number: 1, Seq: 1, Packet: 1, QoS: 2}, {Number: 2, Seq: 2, Packet: 2, QoS: 1}})
	own := []byte("NATS/1.0\r\n" + mqttheader.Origin + ": " + Origin("c") + "\r\n\r\n")
	d := Delivery{Subject: "a.b", Header: own}
	q.Get("c").Mark(&d, "")
	equal(t, "delivery", d, Delivery{Message: d.Message, IDs: []uint32{3, 7}, RetainAsPublished: true})
	d = Delivery{Subject: "x.b", Header: own}
	q.Get("c").Mark(&d, "")
	equal(t, "step for the client's own message", d.Step, StepSkip)
}

func TestLimitsDropTheOldestAndSaySo(t *testing.T) {
	q := newQueue(t, 2, 4)
	epoch := q.connect("c", 1, sub(1, "a"), sub(1, "b"))
	for _, subj := range []string{"a", "a", "a", "a", "b"} {
		q.publish(subj, Envelope{QoS: 1})
	}
	equal(t, "drops at max_queued", q.drops, []string{"a"})
	q.publish("b", Envelope{QoS: 1})
	equal(t, "drops at the stream's limit", q.drops, []string{"a", ""})
	equal(t, "a dropped message keeps its packet", q.seqs("c"), []uint64{1})
	q.apply(&Update{Epoch: epoch, Completed: []uint16{1}})
	q.connect("c", 9)
	equal(t, "in flight", q.seqs("c"), []uint64{3, 4, 5, 6})
}

func TestExpiredMessagesGiveWayFirst(t *testing.T) {
	for name, c := range map[string]struct {
		maxQueued int
		now       uint64
		oldRules  bool
		want      []uint64
	}{
		"at max_queued":      {maxQueued: 3, now: 3000, want: []uint64{1, 4}},
		"at max_queue_store": {maxQueued: 9, now: 3000, want: []uint64{1, 4}},
		"before the expiry":  {maxQueued: 3, now: 2499, want: []uint64{2, 3, 4}},
		"under older rules":  {maxQueued: 3, now: 3000, oldRules: true, want: []uint64{2, 3, 4}},
	} {
		q := newQueue(t, c.maxQueued, 9)
		q.oldRules = c.oldRules
		q.connect("c", 0, sub(1, "a"))
		for _, header := range [][]byte{nil, fleeting, fleeting} {
			q.publishWith("a", Envelope{QoS: 1, Millis: 500}, header)
		}
		if c.maxQueued > 3 {
			q.maxBytes = q.store.State().Bytes
		}
		q.restore()
		q.publish("a", Envelope{QoS: 1, Millis: c.now})
		q.connect("c", 9)
		equal(t, name, []any{q.seqs("c"), len(q.drops)}, []any{c.want, len(c.want) - 2})
	}
}

func TestLargestBacklogGivesWay(t *testing.T) {
	for name, window := range map[string]uint16{"in its backlog": 1, "in flight": 99} {
		t.Run(name, func(t *testing.T) {
			q := newQueue(t, 99, 99)
			q.apply(&command.SessionClose{Epoch: q.connect("valve", 9, sub(1, "cmd")), Expiry: Never})
			q.connect("laptop", window, sub(1, ">"))
			q.publish("cmd", Envelope{QoS: 1})
			q.maxBytes = 8 * q.store.State().Bytes
			for range 30 {
				q.publish("cam", Envelope{QoS: 1})
				equal(t, "the queue is within its limit", q.store.State().Bytes <= q.maxBytes, true)
			}
			q.restore()
			q.connect("valve", 9)
			equal(t, "the command waits", []any{q.seqs("valve"), q.store.Has(1), q.store.Has(31)}, []any{[]uint64{1}, true, true})
			equal(t, "the laptop's drops and messages", len(q.drops)+int(q.store.State().Msgs) >= 31, true)
			equal(t, "the valve has a drop", slices.Contains(q.drops, "cmd"), false)
		})
	}
}

func TestAccessAppliesFromItsRecordOn(t *testing.T) {
	for old, want := range map[bool][]uint64{false: {1, 3}, true: {1, 2, 3}} {
		q := newQueue(t, 9, 9)
		q.oldRules = old
		q.connect("other", 1, sub(1, "a"))
		epoch := q.connect("c", 1, sub(1, "a"))
		q.apply(&command.SessionClose{Epoch: epoch, Expiry: Never})
		for _, a := range []guard.Access{nil, guard.NoAccess, nil} {
			q.apply(&Update{Epoch: epoch, Permits: []Permit{{Filter: "a", Access: a}}})
			q.publish("a", Envelope{QoS: 1})
		}
		q.restore()
		epoch = q.connect("c", 9)
		equal(t, "in flight", q.seqs("c"), want)
		q.apply(&command.SessionClose{Epoch: epoch, Expiry: Never})
		equal(t, "backlogs afterwards", len(q.backlogs), 1)
	}
}

func TestLowerQoSKeepsQueuedMessages(t *testing.T) {
	q := newQueue(t, 9, 9)
	epoch := q.connect("c", 1, sub(1, "a"))
	for range 3 {
		q.publish("a", Envelope{QoS: 1})
	}
	q.apply(&Update{Epoch: epoch, Subscribed: []Subscription{sub(0, "a")}})
	q.publish("a", Envelope{QoS: 1})
	equal(t, "in flight", q.seqs("c"), []uint64{1, 2, 3})
}

func TestLowerQoSKeepsMoreMessagesThanIdentifiers(t *testing.T) {
	for old, want := range map[bool][]uint64{false: {1, 2, 3, 4}, true: {1, 2}} {
		q := newQueue(t, 9, 9)
		q.oldRules, q.maxTaken = old, 2
		epoch := q.connect("c", 1, sub(2, "a"))
		for range 4 {
			q.publish("a", Envelope{QoS: 2})
		}
		q.apply(&Update{Epoch: epoch, Subscribed: []Subscription{sub(0, "a")}})
		q.publish("a", Envelope{QoS: 2})
		q.restore()
		epoch = q.connect("c", 9)
		equal(t, "in flight, and drops", []any{q.seqs("c"), len(q.drops)}, []any{want, 4 - len(want)})
		equal(t, "the last QoS", q.flights("c")[len(want)-1].QoS, 2)
		q.apply(&command.SessionClose{Epoch: epoch, Expiry: Never})
		equal(t, "backlogs and interest afterwards", []int{len(q.backlogs), q.interest}, []int{0, 0})
	}
}

func TestEntriesOfDifferentAccessAreLimited(t *testing.T) {
	q := newQueue(t, 99, 99)
	q.minEntries = 12
	q.connect("open", 0, sub(1, ">"))
	for id, allow := range map[string][]string{"a": {"a", "news"}, "b": {"b", "news"}, "valve": {"valve"}} {
		access := guard.AccessTo([]string{">"}, "", []guard.Permission{{Allow: allow}})
		q.apply(&Update{Epoch: q.connect(id, 0, sub(1, ">")), Permits: []Permit{{Filter: ">", Access: access}}})
	}
	for _, subj := range slices.Concat([]string{"valve", "valve"}, slices.Repeat([]string{"news"}, 20)) {
		q.publish(subj, Envelope{QoS: 1})
	}
	queued := func(id string) int { return q.Info(q.Get(id)).Queued }
	equal(t, "the messages and the drops", []int{queued("open"), queued("valve"), queued("a") + queued("b"), len(q.drops)}, []int{22, 2, 10, 30})
}

func TestFullDiskStopsGrowth(t *testing.T) {
	q := newQueue(t, 9, 9)
	q.connect("c", 1, sub(1, "a"))
	for range 5 {
		q.apply(&command.SessionSweep{Free: minQueue / 2})
		seq, err := q.store.Append(storage.Message{Subject: "a", Header: (&Envelope{QoS: 1}).Wrap(nil, nil), Data: make([]byte, minQueue/2)})
		q.check(err)
		q.check(q.Changed(seq))
	}
	equal(t, "first message and drops", []int{int(q.store.State().First), len(q.drops)}, []int{4, 3})
}

func TestSharedMessagesGoToConnectedMembers(t *testing.T) {
	q, shared := newQueue(t, 99, 99), Subscription{Filter: "$share/g/a", Subjects: []string{"a"}, Group: "g", QoS: 1}
	for _, id := range []string{"away", "x", "y"} {
		q.connect(id, 10, shared)
	}
	q.apply(&command.SessionClose{Epoch: q.Get("away").Epoch, Expiry: Never})
	q.publish("a", Envelope{QoS: 1}) // the broker chose a member without a persistent session
	for i := range 22 {
		if q.publish("a", Envelope{QoS: 1, Groups: []string{"g"}}); i == 9 && min(len(q.seqs("x")), len(q.seqs("y"))) < 3 {
			t.Fatalf("ten messages are spread as %v and %v", q.seqs("x"), q.seqs("y"))
		}
	}
	equal(t, "in flight", []int{len(q.seqs("away")), len(q.seqs("x")), len(q.seqs("y"))}, []int{0, 10, 10})
	q.connect("away", 10)
	equal(t, "the messages that were kept", q.seqs("away"), []uint64{22, 23})
}

func TestPassedMessagesLeaveTheirGroup(t *testing.T) {
	for old, want := range map[bool][]uint64{false: {DroppedSeq, 2, 4}, true: {1, 2, 3, 4}} {
		q := newQueue(t, 9, 9)
		q.oldRules = old
		q.connect("c", 1, Subscription{Filter: "g", Subjects: []string{"a"}, Group: "g", QoS: 2})
		for range 4 {
			q.publish("a", Envelope{QoS: 2, Groups: []string{"g"}})
		}
		q.apply(&command.SessionSweep{Group: "g", Passed: []uint64{1, 3}})
		q.restore()
		q.connect("c", 9)
		equal(t, "in flight", q.seqs("c"), want)
	}
}

func TestOwnMessagesTakeNoRoom(t *testing.T) {
	for old, want := range map[bool][]uint64{false: {1, 6}, true: {4, 5, 6}} {
		q, noLocal := newQueue(t, 3, 9), sub(1, ">")
		q.oldRules, noLocal.NoLocal = old, true
		q.connect("bridge", 0, noLocal)
		q.connect("other", 9, noLocal)
		for _, from := range []string{"x", "bridge", "bridge", "bridge", "bridge", "x"} {
			q.publish("a", Envelope{QoS: 1, Origin: Origin(from)})
			q.restore()
		}
		q.connect("bridge", 9)
		equal(t, "in flight", [][]uint64{q.seqs("bridge"), q.seqs("other")}, [][]uint64{want, {1, 2, 3, 4, 5, 6}})
		equal(t, "whether there are drops", len(q.drops) > 0, old)
	}
}

func TestLocalOrigin(t *testing.T) {
	queue, own := [16]byte{1}, Origin("c")
	for lines, want := range map[string]string{
		own: own,
		own + "\r\n" + mqttheader.Home + ": " + Home(queue):       own,
		own + "\r\n" + mqttheader.Home + ": " + Home([16]byte{2}): "",
		own[:20] + " gother " + own[:4]:                           "",
	} {
		equal(t, lines, LocalOrigin([]byte(headerStart+mqttheader.Origin+": "+lines+"\r\n\r\n"), queue), want)
	}
}

func TestMessageThatAnotherFilterKeepsIsNoLoss(t *testing.T) {
	q := newQueue(t, 2, 99)
	publish := func(subjects ...string) {
		for _, subj := range subjects {
			q.publish(subj, Envelope{QoS: 1})
		}
	}
	q.connect("both", 0, sub(1, "t.>"), sub(1, "t.alarm"))
	publish("t.alarm")
	q.connect("wide", 0, sub(1, "t.>"))
	publish("t.alarm", "t.x")
	equal(t, "drops while each session has its messages", q.drops, nil)
	publish("t.x")
	equal(t, "drops when one session lacks a message", q.drops, []string{"t.>"})
	q.connect("both", 9)
	equal(t, "in flight", q.seqs("both"), []uint64{1, 2, 3, 4})
}

func TestPacketIdentifierInUseIsSkipped(t *testing.T) {
	s := &Session{}
	s.launch(flight{})
	s.last = maxInFlight - 1
	s.launch(flight{})
	s.launch(flight{})
	var packets []uint16
	for _, f := range s.Flights(0, 9) {
		packets = append(packets, f.Packet)
	}
	equal(t, "packets", packets, []uint16{1, 65535, 2})
}

func TestEnvelope(t *testing.T) {
	e := Envelope{QoS: 2, Millis: 5, Reply: "r.1", Groups: []string{"g", "h"}, GroupsOnly: true, Screened: true, Origin: Origin("c"), Epoch: 3, Place: 4, Filter: "a b/\r\n#"}
	forged := []byte(envelopeStart + " q1 gother\r\n\r\n")
	for _, header := range [][]byte{nil, forged} {
		stored := e.Wrap(nil, header)
		got, ok := ReadEnvelope(stored)
		equal(t, "envelope", []any{got, ok, Unwrap(stored)}, []any{e, true, header})
	}
}

func TestUnreadableSessionIsLeftOut(t *testing.T) {
	q := newQueue(t, 9, 9)
	q.connect("c", 1, sub(1, "a"))
	q.connect("d", 1, sub(1, "a"))
	q.publish("a", Envelope{QoS: 1})
	q.restore()
	key := prefixSession + hashOf("c")
	whole := q.store.kvs[key]
	for n := range whole {
		q.store.kvs[key] = whole[:n]
		m, unreadable, err := Restore(q.env)
		q.check(err)
		equal(t, "sessions and unreadable entries", []int{m.Persistent(), len(unreadable)}, []int{1, 1})
	}
}

func TestMessageDoesNotVisitAllFilters(t *testing.T) {
	q := newQueue(t, 99, 999)
	var subs []Subscription
	for i := range 100 {
		subs = append(subs, sub(1, fmt.Sprint("t", i)))
	}
	epoch := q.connect("c", 1, subs...)
	for _, s := range slices.Backward(subs) {
		q.publish(s.Filter, Envelope{QoS: 1})
	}
	q.Get("c").subs["t0"].backlog = nil // it has the newest message; a visit would panic
	for seq := range uint64(90) {
		equal(t, "in flight", q.seqs("c"), []uint64{seq + 1})
		q.apply(&Update{Epoch: epoch, Completed: []uint16{uint16(seq + 1)}})
	}
}
