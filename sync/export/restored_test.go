package export

import (
	"cmp"
	"testing"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/exportdata"
	"petiole/storage"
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

// lostIn has the holes of an export's earlier streams, which all had the same name.
type lostIn map[exportdata.UID]Holes

func (l lostIn) Holes(uid exportdata.UID) Holes { return l[uid] }
func (lostIn) Replaces(exportdata.UID) bool     { return true }

func TestSkipRestored(t *testing.T) {
	first, second := exportdata.UID{1}, exportdata.UID{2}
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
		if _, err := SkipRestored(&st, src, states, "HUB", c.hub, refusePosition, lostIn{}); err != nil {
			t.Fatal(err)
		}
		if st.Origin != c.want {
			t.Errorf("%s: the export begins at %d, want %d", name, st.Origin, c.want)
		}
	}
}

// heldSource has the messages first through last.
type heldSource struct {
	restoredSource
	uid         exportdata.UID
	first, last uint64
}

func (s *heldSource) UID() [16]byte { return s.uid }

func (s *heldSource) Range(from uint64, fn func(storage.Message) bool) error {
	for seq := max(from, s.first); seq <= s.last && fn(storage.Message{Seq: seq}); {
		seq++
	}
	return nil
}

func (s formerStates) Put(key string, value []byte) error {
	s.values[key] = value
	return nil
}

// The backup has the messages 6 to 10 of the stream root.
func TestRestoredExportSendsWhatTheHubLacks(t *testing.T) {
	root, sibling := exportdata.UID{1}, exportdata.UID{2}
	restore := func(uid exportdata.UID, last uint64) *heldSource {
		return &heldSource{restoredSource{lineage: command.Lineage{Restores: []command.Restore{{UID: root, Last: last}}}}, uid, 6, last}
	}
	for name, c := range map[string]struct {
		through      uint64 // the hub's position of root
		lost         hole
		sent         uint64 // the end of an earlier restore's backup; the hub has all of that stream
		forked       uint64 // root went back to this sequence after the backup
		old          bool   // the backup has no epochs
		next, resent uint64
	}{
		"nothing lost":                  {through: 11, next: 11},
		"lost before the backup":        {through: 11, lost: hole{2, 4, 3}, next: 11},
		"lost and passed":               {through: 11, lost: hole{6, 10, 5}, next: 6},
		"some lost":                     {through: 11, lost: hole{7, 8, 2}, next: 7, resent: 2},
		"restored twice":                {through: 5, sent: 10, next: 11},
		"lost, and restored twice":      {through: 11, lost: hole{6, 10, 5}, sent: 10, next: 11},
		"an older backup came first":    {through: 5, sent: 8, next: 9},
		"the store went back":           {through: 11, forked: 7, next: 8},
		"no epochs":                     {through: 11, old: true, next: 1, resent: 10},
		"no epochs, and restored twice": {through: 5, sent: 8, old: true, next: 1, resent: 7},
	} {
		states, hub := formerStates{values: map[string][]byte{}}, []frame.OtherStream{{UID: root, Through: c.through, Msgs: c.through - c.lost.Msgs}}
		holes := lostIn{root: {c.lost}}
		begin := func(src *heldSource) (State, Overlap) {
			st := State{UID: src.uid, Incarnation: 1, Base: 1}
			epochs := []command.Epoch{{ID: 1}, {ID: uint64(src.uid[0]), Version: src.last, Last: src.last}}
			if c.old {
				epochs = epochs[1:]
			}
			states.values[epochsKey(st.UID, "HUB")] = command.AppendEpochs(nil, epochs)
			o, err := SkipRestored(&st, src, states, "HUB", hub, refusePosition, holes)
			if err != nil {
				t.Fatal(err)
			}
			if err := FindSiblings(&o, src, st.Origin, states, "HUB", hub); err != nil {
				t.Fatal(err)
			}
			states.values[Key(st.UID, "HUB")] = st.Encode()
			return st, o
		}
		states.values[Key(root, "HUB")] = (&State{UID: root, Incarnation: 1, Base: c.through + 1, Origin: 1}).Encode()
		states.values[epochsKey(root, "HUB")] = command.AppendEpochs(nil, []command.Epoch{{ID: 1}, {ID: 9, Last: cmp.Or(c.forked, 11)}})
		if c.sent > 0 {
			begin(restore(sibling, c.sent))
			hub = append(hub, frame.OtherStream{UID: sibling, Through: 12, Msgs: 7})
		}
		if st, o := begin(restore(exportdata.UID{3}, 10)); st.Origin != c.next || o.Resent != c.resent {
			t.Errorf("%s: the export begins at %d and repeats %d, want %d and %d", name, st.Origin, o.Resent, c.next, c.resent)
		}
	}
}

func TestLedgerKnowsWhereItsLossesWere(t *testing.T) {
	tally := StreamTally{Taken: 11, Pending: 1, State: storage.State{First: 11, Last: 11, Msgs: 1}}
	stored := func(n uint64) streamLedger {
		return streamLedger{looked: n, Through: n, Taken: 10, Acked: 10, Synced: true, Counts: fleet.Ledger{Stored: n}}
	}
	purged, restored := stored(5), stored(10)
	purged.compare(&tally, hints{}, time.Now())
	restored.resume(&frame.Position{Through: 5, Msgs: 5}, true, fleet.HubRestored, &Decision{Action: Continue, Next: 6}, &tally, time.Now())
	if want := (Holes{1: {6, 10, 5}}); purged.Holes != want || restored.Holes != want {
		t.Errorf("a purge leaves %v, and the hub's restore %v, want %v", purged.Holes, restored.Holes, want)
	}
}

func TestRestoredBucketLeavesStaleKeys(t *testing.T) {
	for to, want := range map[string]uint64{"KV_B": 3, "ARCHIVE": 0} {
		r := record{To: to}
		r.countDiverged(&streamLedger{Stream: "KV_B"}, &frame.Position{Through: 5, Msgs: 5}, &Decision{Action: Renew, Next: 3}, time.Now())
		if r.Rest.Stale.Msgs != want {
			t.Errorf("%s has %d stale keys, want %d", to, r.Rest.Stale.Msgs, want)
		}
	}
}

// refusePosition is the [AskPosition] of a hub that confirms nothing.
func refusePosition(exportdata.UID) (frame.Position, error) { return frame.Position{}, &frame.Error{} }
