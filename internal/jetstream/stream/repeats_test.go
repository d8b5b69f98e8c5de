package stream

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/exportdata"
	"petiole/storage"
	"petiole/storage/memstore"
)

var dawn = time.Date(2026, 1, 1, 6, 0, 0, 0, time.UTC)

// edgeMsg returns message seq of an edge, as its site exports it. An edge stores two messages in each 50 ms.
func edgeMsg(edge, subject string, seq int, kv ...string) command.IngestMsg {
	return edgeMsgAt(dawn.Add(time.Duration(seq/2)*50*time.Millisecond), edge, subject, seq, kv...)
}

func edgeMsgAt(at time.Time, edge, subject string, seq int, kv ...string) command.IngestMsg {
	origin := []string{command.HeaderEdge, edge, command.HeaderStream, "S", command.HeaderSequence, fmt.Sprint(seq), command.HeaderTime, at.Format(time.RFC3339Nano)}
	return command.IngestMsg{Subject: subject, Header: header(append(kv, origin...)...), Data: fmt.Append(nil, edge, seq)}
}

func edgeMsgs(edge, subject string, first, last int) (list []command.IngestMsg) {
	for seq := first; seq <= last; seq++ {
		list = append(list, edgeMsg(edge, subject, seq))
	}
	return list
}

// siteBatch returns the record that follows the sequence after. The hub's clock advances with each message.
func siteBatch(after uint64, msgs []command.IngestMsg) []byte {
	c := &command.Ingest{
		Edge: "P", Incarnation: 1, Base: 1, First: after + 1, Through: after + uint64(len(msgs)), Msgs: slices.Clone(msgs),
		Annotation: command.Annotation{Edge: "plant", Stream: "R", Site: "plant"}, Arrival: command.Arrival{Time: dawn.Add(24*time.Hour).UnixNano() + int64(after)},
	}
	c.PrevChain = exportdata.Seed(c.UID, 1, 1)
	c.Chain = c.PrevChain
	for i := range c.Msgs {
		c.Msgs[i].Seq = c.First + uint64(i)
	}
	return c.AppendTo(nil)
}

func export(t testing.TB, m *Machine, msgs ...command.IngestMsg) {
	t.Helper()
	var after uint64
	if pos, ok := m.Position("P", [16]byte{}); ok {
		after = pos.Through
	}
	if r := apply(t, m, siteBatch(after, msgs)); r.Err != nil || r.Position.Msgs != after+uint64(len(msgs)) {
		t.Fatalf("the batch gives %+v", r)
	}
}

func TestRepeats(t *testing.T) {
	edited := edgeMsg("a", "t", 3)
	edited.Data = []byte("other")
	own := command.IngestMsg{Subject: "t", Data: []byte("own")}
	for name, c := range map[string]struct {
		tweak   func(*api.StreamConfig)
		rules   Rules
		again   []command.IngestMsg
		skipped uint64
		doubts  bool
	}{
		"a refill":               {again: edgeMsgs("a", "t", 4, 25), skipped: 17},
		"new messages":           {again: edgeMsgs("a", "t", 21, 25)},
		"twice in a batch":       {again: slices.Concat(edgeMsgs("a", "t", 21, 22), edgeMsgs("a", "t", 21, 22)), skipped: 2},
		"a new edge":             {again: edgeMsgs("b", "u", 1, 5)},
		"an edge on its subject": {again: edgeMsgs("b", "t", 1, 5), doubts: true}, // the site may have passed them on without an origin
		"the site's own":         {again: []command.IngestMsg{own, own}},
		"between its own":        {again: []command.IngestMsg{edgeMsg("a", "t", 3), own, edgeMsg("a", "t", 4), own}, skipped: 2},
		"a moved origin":         {again: []command.IngestMsg{edgeMsg("a", "t", 3), edgeMsg("a", "t", 4, "Nats-X", "x"), edgeMsg("a", "t", 5)}, skipped: 3},
		"another payload":        {again: []command.IngestMsg{edited}, doubts: true},
		"another header":         {again: []command.IngestMsg{edgeMsg("a", "t", 3, "Unit", "K")}, doubts: true},
		"another ID":             {again: []command.IngestMsg{edgeMsg("a", "t", 3, HeaderMsgID, "1")}, doubts: true},
		"a copy's header":        {again: []command.IngestMsg{edgeMsg("a", "t", 3, "Nats-Copied-By", "x")}, skipped: 1},
		"another subject":        {again: edgeMsgs("a", "u", 3, 3), doubts: true},
		"another time":           {again: []command.IngestMsg{edgeMsgAt(dawn, "a", "t", 3)}, doubts: true},
		"removed originals":      {tweak: func(c *api.StreamConfig) { c.MaxMsgs = 10 }, again: edgeMsgs("a", "t", 9, 20), doubts: true},
		"latest values":          {tweak: func(c *api.StreamConfig) { c.MaxMsgsPer = 50 }, again: edgeMsgs("a", "t", 19, 20), doubts: true},
		"the rules of 0.6":       {rules: RulesFourth, again: edgeMsgs("a", "t", 4, 25)},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t, c.tweak)
			if c.rules != 0 {
				m.SetRules(c.rules)
			}
			export(t, m, edgeMsgs("a", "t", 1, 20)...)
			export(t, m, c.again...)
			m = reopen(t, m)
			found, searched := m.RepeatsOf("P")
			if found.Skipped != c.skipped || (found.Doubted != 0) != c.doubts || searched != (c.rules == 0) {
				t.Errorf("got %+v, searched %t", found, searched)
			}
			if want := 20 + uint64(len(c.again)) - c.skipped; m.store.State().Last != want || m.Ingested() != want {
				t.Errorf("the stream ends at %d and counts %d, want %d", m.store.State().Last, m.Ingested(), want)
			}
		})
	}
}

func TestRepeatsOfMessagesFromOlderRules(t *testing.T) {
	m := newMachine(t, nil)
	m.SetRules(RulesFourth)
	export(t, m, edgeMsgs("a", "t", 1, 20)...)
	m.SetRules(RulesCurrent)
	export(t, m, edgeMsgs("a", "t", 5, 21)...)
	if found, _ := m.RepeatsOf("P"); found.Skipped != 16 || found.Doubted == 0 {
		t.Errorf("got %+v", found)
	}
}

// countingStore counts the searches' reads.
type countingStore struct {
	storage.Store
	reads  int
	damage uint64 // the sequence of a message that cannot be read, or 0
}

func (s *countingStore) LoadNext(f storage.Filter, seq uint64) (storage.Message, error) {
	s.reads++
	m, err := s.Store.LoadNext(f, seq)
	if err == nil && m.Seq == s.damage {
		return storage.Message{}, &storage.CorruptError{Seq: m.Seq}
	}
	return m, err
}

func countingMachine(t *testing.T, replicas int) (*Machine, *countingStore) {
	store, cfg := &countingStore{Store: memstore.New()}, unlimited()
	cfg.Replicas = replicas
	m, err := New(cfg, [16]byte{1}, store)
	if err != nil {
		t.Fatal(err)
	}
	return m, store
}

func TestReadsOfRepeats(t *testing.T) {
	m, store := countingMachine(t, 1)
	reads := func(what string, most int, msgs ...command.IngestMsg) {
		t.Helper()
		store.reads = 0
		if export(t, m, msgs...); store.reads > most {
			t.Errorf("%s: %d reads, want at most %d", what, store.reads, most)
		}
	}
	export(t, m, edgeMsg("a", "t", 1), edgeMsg("b", "t", 1))
	reads("new messages", 0, edgeMsgs("a", "t", 2, 1000)...)
	m = reopen(t, m)
	reads("after a restart", 0, edgeMsgs("a", "t", 1001, 2000)...)
	reads("a refill", 1000+12, edgeMsgs("a", "t", 501, 1500)...)
	export(t, m, edgeMsgAt(dawn.AddDate(1, 0, 0), "a", "t", 2001))
	reads("after a wrong clock", 0, edgeMsgs("a", "t", 2002, 2010)...)

	export(t, m, edgeMsgs("b", "t", 2, 4*maxSearchReads)...)
	before, _ := m.RepeatsOf("P")
	reads("behind another edge's backlog", maxSearchReads+10*readsPerMsg, edgeMsgs("a", "t", 1, 10)...)
	if found, _ := m.RepeatsOf("P"); found.Doubted <= before.Doubted {
		t.Errorf("a search has reached its bound without a doubt: %+v", found)
	}
}

func TestDamagedOriginal(t *testing.T) {
	for replicas, fails := range map[int]bool{1: false, 3: true} {
		m, store := countingMachine(t, replicas)
		export(t, m, edgeMsg("a", "t", 1))
		store.damage = 1
		r := m.Apply(siteBatch(1, edgeMsgs("a", "t", 1, 1)))
		if found, _ := m.RepeatsOf("P"); (r.Fatal != nil) != fails || !fails && (found.Doubted == 0 || store.State().Msgs != 2) {
			t.Errorf("%d replicas: %+v, %+v", replicas, r, found)
		}
	}
}

// One replica restarts between batches. Both must store each message once.
func TestReplicasSkipAlike(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		steady, restarted := newMachine(t, nil), newMachine(t, nil)
		next, sent := map[string]int{}, map[string]bool{}
		for range rapid.IntRange(1, 8).Draw(rt, "batches") {
			var msgs []command.IngestMsg
			for _, edge := range rapid.SliceOfN(rapid.SampledFrom([]string{"a", "b", "c"}), 1, 30).Draw(rt, "edges") {
				if rapid.IntRange(0, 9).Draw(rt, "restore") == 0 {
					next[edge] = rapid.IntRange(0, next[edge]).Draw(rt, "backup")
				}
				next[edge]++
				msgs = append(msgs, edgeMsg(edge, fmt.Sprint("t", next[edge]%3), next[edge]))
				sent[fmt.Sprint(edge, next[edge])] = true
			}
			export(t, steady, msgs...)
			export(t, restarted, msgs...)
			restarted = reopen(t, restarted)
		}
		a, _ := steady.RepeatsOf("P")
		b, _ := restarted.RepeatsOf("P")
		if a != b || steady.store.State() != restarted.store.State() || steady.store.State().Msgs != uint64(len(sent)) {
			rt.Fatalf("of %d messages, the replicas have %+v and %+v", len(sent), steady.store.State(), restarted.store.State())
		}
	})
}
