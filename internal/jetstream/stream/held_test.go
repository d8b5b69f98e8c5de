package stream

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/exportdata"
	"petiole/storage"
)

// reopen returns the machine as a restart would restore it.
func reopen(t *testing.T, m *Machine) *Machine {
	t.Helper()
	m.store.Freeze(storage.LSN(1), m.Changes())
	if err := m.store.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	m.Saved()
	again, err := New(*m.Config(), m.UID(), m.store)
	if err != nil {
		t.Fatal(err)
	}
	if bad := again.Unreadable(); len(bad) > 0 {
		t.Errorf("a restart cannot read %v", bad)
	}
	return again
}

// Messages that exports no longer need are removed over several records. A restart in between
// resumes that removal, and any other unfinished one.
func TestFreeingOutlastsRestart(t *testing.T) {
	m := newMachine(t, nil)
	m.SetRemovalBatch(2)
	apply(t, m, holdOf("A", 0, command.HoldFrees))
	for range 10 {
		apply(t, m, pub(1, "s", "x"))
	}
	if r := apply(t, m, holdOf("A", 8, command.HoldFrees)); len(r.Begun) != 1 {
		t.Fatalf("%+v", r)
	}
	m = reopen(t, m)
	for rm := m.Removal(); rm != nil; rm = m.Removal() {
		apply(t, m, (&command.Sweep{Removal: rm.ID, Remove: 2}).AppendTo(nil))
	}
	if got := seqs(t, m); !slices.Equal(got, []uint64{9, 10}) {
		t.Errorf("%v are left, the hub lacks 9 and 10", got)
	}
}

// An older version does not keep messages for exports. Replaying its records must accept and remove
// the same messages as it did.
func TestOlderRecordsIgnoreHolds(t *testing.T) {
	for name, c := range map[string]struct {
		retention api.RetentionPolicy
		records   [][]byte
		want      []uint64
	}{
		"it has dropped the oldest": {api.LimitsPolicy, [][]byte{pub(2, "s", "d"), pub(2, "s", "e")}, []uint64{3, 4, 5}},
		"a message was too old":     {api.LimitsPolicy, [][]byte{(&command.Expire{Now: int64(time.Hour)}).AppendTo(nil)}, []uint64{}},
		"a consumer was done":       {api.WorkQueuePolicy, [][]byte{(&command.Acked{Seq: 2}).AppendTo(nil)}, []uint64{1, 3}},
	} {
		m := newMachine(t, func(cfg *api.StreamConfig) { cfg.Retention, cfg.MaxMsgs, cfg.MaxAge = c.retention, 3, time.Minute })
		apply(t, m, holdOf("A", 0, command.HoldLimits))
		for range 3 {
			apply(t, m, pub(1, "s", "x"))
		}
		m = reopen(t, m)
		m.SetRules(RulesFirst)
		for _, rec := range c.records {
			if r := apply(t, m, rec); r.Refused != nil {
				t.Errorf("%s: a message that it has acknowledged is refused now: %v", name, r.Refused)
			}
		}
		if got := seqs(t, m); !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
		if m.SetRules(RulesCurrent); len(m.Holds().List()) != 1 {
			t.Errorf("%s: the export is forgotten", name)
		}
	}
}

// While a stream keeps messages for an export of some subjects, the messages on other subjects
// still expire at max_age.
func TestHoldAgesOthers(t *testing.T) {
	m := newMachine(t, func(c *api.StreamConfig) { c.MaxAge = time.Minute })
	apply(t, m, holdOf("A", 0, command.HoldLimits, "pos.>"))
	expire := func(want ...uint64) {
		t.Helper()
		c := m.Due(int64(time.Hour), int64(time.Hour))
		apply(t, m, c.AppendTo(nil))
		if got := seqs(t, m); !slices.Equal(got, want) {
			t.Errorf("%v are left, want %v", got, want)
		}
	}
	for _, s := range []string{"other", "other", "pos.1", "other"} {
		apply(t, m, pub(1, s, "x"))
	}
	if _, ok := m.NextExpiry(); !ok {
		t.Error("a message is due that is not for the hub, and nobody says so")
	}
	expire(3, 4)
	apply(t, m, holdOf("A", 3, command.HoldLimits, "pos.>"))
	expire()
	apply(t, m, pub(1, "pos.1", "x"))
	expire(5)
}

// A message that replaces a smaller one on its subject still needs space.
func TestReplacingNeedsRoom(t *testing.T) {
	m := newMachine(t, func(c *api.StreamConfig) { c.MaxMsgsPer, c.MaxBytes = 1, 2000 })
	apply(t, m, holdOf("A", 0, command.HoldLimits))
	for i := range 10 {
		apply(t, m, pub(1, "s."+string(rune('0'+i)), "x"))
	}
	for i := range 10 {
		apply(t, m, pub(1, "s."+string(rune('0'+i)), strings.Repeat("x", 900)))
	}
	if n := m.store.State().Bytes; n > 2000 {
		t.Errorf("%d bytes are stored where 2000 are allowed", n)
	}
	if r := apply(t, m, pub(1, "s.0", "x")); r.Refused != nil {
		t.Errorf("a smaller message cannot take the place of a large one: %v", r.Refused)
	}
}

// A rebuilt file still records which work-queue messages are consumed, even if the last export has
// just ended.
func TestConsumedOutlastsRepair(t *testing.T) {
	m := newMachine(t, func(c *api.StreamConfig) { c.Retention = api.WorkQueuePolicy })
	apply(t, m, holdOf("A", 0, 0))
	for range 3 {
		apply(t, m, pub(1, "s", "x"))
	}
	apply(t, m, (&command.Acked{Seq: 2}).AppendTo(nil))
	apply(t, m, holdOf("A", 0, command.HoldEnds))
	reopen(t, m)
	m.Touch()
	if !slices.ContainsFunc(m.Changes(), func(kv storage.KV) bool { return kv.Key == KeyHolds && !bytes.Equal(kv.Value, []byte{holdsVersion, 0}) }) {
		t.Error("the next consumer would get a message that was consumed")
	}
}

// A stream has two exports, and one of them lags far behind. When the other advances, only the
// messages that it has just exported are examined for removal. If that scan restarted from the
// beginning each time, it would never finish.
func TestReleaseGoesOn(t *testing.T) {
	m := newMachine(t, func(c *api.StreamConfig) { c.Retention = api.WorkQueuePolicy })
	apply(t, m, holdOf("A", 0, 0))
	apply(t, m, holdOf("B", 0, 0))
	for seq := range uint64(10) {
		apply(t, m, pub(1, "s", "x"))
		apply(t, m, (&command.Acked{Seq: seq + 1}).AppendTo(nil))
	}
	apply(t, m, holdOf("A", 5, 0))
	if r := apply(t, m, holdOf("A", 7, 0)); r.Released != (storage.Span{First: 6, Last: 7}) {
		t.Errorf("a hub has got 6 and 7, and %+v are looked at", r.Released)
	}
}

// A stream is removing the messages that its exports no longer need. That removal stops if the
// stream is switched to interest or work-queue retention, because consumers may then need the
// messages.
func TestFreeingEndsWithRetention(t *testing.T) {
	m := newMachine(t, nil)
	m.SetRemovalBatch(2)
	apply(t, m, holdOf("A", 0, command.HoldFrees))
	for range 6 {
		apply(t, m, pub(1, "s", "x"))
	}
	apply(t, m, holdOf("A", 5, command.HoldFrees))
	left := seqs(t, m)
	cfg := *m.Config()
	cfg.Retention = api.InterestPolicy
	b, err := json.Marshal(&cfg)
	if err != nil {
		t.Fatal(err)
	}
	apply(t, m, (&command.SetConfig{JSON: b}).AppendTo(nil))
	for rm := m.Removal(); rm != nil; rm = m.Removal() {
		apply(t, m, (&command.Sweep{Removal: rm.ID, Remove: 2}).AppendTo(nil))
	}
	if got := seqs(t, m); !slices.Equal(got, left) {
		t.Errorf("%v are left of %v, which a consumer may need", got, left)
	}
}

// The subject prefix and headers that the hub adds do not count against max_msg_size. Otherwise the
// hub would drop a message, and the edge would then remove its own copy, so the message would be
// lost.
func TestAnnotationIsExemptFromMaxMsgSize(t *testing.T) {
	m := newMachine(t, func(c *api.StreamConfig) { c.MaxMsgSize = 10 })
	c := command.Ingest{
		Edge: "E", Incarnation: 1, Base: 1, First: 1, Through: 2, PrevChain: exportdata.Seed([16]byte{}, 1, 1),
		Annotation: command.Annotation{Edge: "till", Stream: "S"},
		Msgs:       []command.IngestMsg{{Seq: 1, Subject: "s", Data: make([]byte, 10)}, {Seq: 2, Subject: "s", Data: make([]byte, 11)}},
	}
	if r := apply(t, m, c.AppendTo(nil)); r.Err != nil || r.LeftOut != 1 || m.store.State().Msgs != 1 {
		t.Errorf("%d messages are left out, %v; want the one that is too large itself", r.LeftOut, r.Err)
	}
}

func TestCopiedAnnotationIsExemptFromMaxMsgSize(t *testing.T) {
	for rules, leftOut := range map[Rules]uint64{RulesThird: 2, RulesFourth: 1} {
		src := &api.StreamSource{Name: "O"}
		m := newMachine(t, func(c *api.StreamConfig) { c.MaxMsgSize, c.Sources = 10, []*api.StreamSource{src} })
		m.SetRules(rules)
		k := command.Annotation{Edge: "till", Stream: "S"}
		added := k.Apply(&command.IngestMsg{}).Header
		c := command.Copy{Key: src.Key(), To: command.CopyPosition{Through: 2}, Msgs: []command.CopyMsg{
			{Seq: 1, Subject: "s", Header: added, Data: make([]byte, 10)}, {Seq: 2, Subject: "s", Header: added, Data: make([]byte, 11)},
		}}
		if r := apply(t, m, c.AppendTo(nil)); r.Err != nil || r.LeftOut != leftOut {
			t.Errorf("rules %d leave out %d messages, %v; want %d", rules, r.LeftOut, r.Err, leftOut)
		}
	}
}
