package stream

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/exportdata"
	"petiole/storage"
)

// sent returns the edge's next batch, which starts after the machine's position.
func sent(m *Machine, msgs ...command.IngestMsg) *command.Ingest {
	c := &command.Ingest{Edge: "E", UID: [16]byte{7}, Incarnation: 1, Base: 1, First: 1, PrevChain: exportdata.Seed([16]byte{7}, 1, 1)}
	if p, ok := m.Position(c.Edge, c.UID); ok {
		c.First, c.PrevChain = p.Through+1, p.Chain
	}
	var links exportdata.Chainer
	chain := exportdata.Chain(c.PrevChain)
	for i := range msgs {
		msgs[i].Seq = c.First + uint64(i)
		chain = links.Msg(chain, msgs[i].Seq, msgs[i].Subject, msgs[i].Header, msgs[i].Data)
	}
	c.Through, c.Chain, c.Msgs = c.First+uint64(len(msgs))-1, chain, msgs
	return c
}

func on(subject, data string, hdr ...string) command.IngestMsg {
	return command.IngestMsg{Subject: subject, Data: []byte(data), Header: header(hdr...)}
}

// held lists the stored messages as "subject=data".
func held(t testing.TB, m *Machine) string {
	t.Helper()
	var list []string
	if err := m.store.Range(1, func(msg storage.Message) bool {
		list = append(list, msg.Subject+"="+string(msg.Data))
		return true
	}); err != nil {
		t.Fatal(err)
	}
	return strings.Join(list, " ")
}

// The stream's settings apply to messages from edges as they do to publishes.
func TestIngestHeedsTheSettings(t *testing.T) {
	abc := []command.IngestMsg{on("s.a", "1"), on("s.a", "22222"), on("s.b", "3")}
	for name, c := range map[string]struct {
		tweak func(*api.StreamConfig)
		send  []command.IngestMsg
		want  string
		left  uint64 // the number of messages that the stream's settings must reject
	}{
		"the first of a subject": {func(c *api.StreamConfig) {
			c.MaxMsgsPer, c.Discard, c.DiscardNewPer = 1, api.DiscardNew, true
		}, abc, "s.a=1 s.b=3", 1},
		"the size of a message": {func(c *api.StreamConfig) { c.MaxMsgSize = 2 }, abc, "s.a=1 s.b=3", 1},
		"subjects": {func(c *api.StreamConfig) {
			c.SubjectTransform = &api.SubjectTransform{Source: "s.*", Destination: "t.$1"}
		}, abc, "t.a=1 t.a=22222 t.b=3", 0},
		"a full stream's replacements": {func(c *api.StreamConfig) {
			c.MaxMsgsPer, c.MaxMsgs, c.Discard = 1, 2, api.DiscardNew
		}, []command.IngestMsg{on("a", "1"), on("b", "1"), on("a", "2"), on("b", "2")}, "a=2 b=2", 0},
		"a bucket's name": {
			func(c *api.StreamConfig) { c.Name, c.MaxMsgsPer = "KV_B", 1 },
			[]command.IngestMsg{on("$KV.A.k.x", "1"), on("$KV.B.k.x", "2"), on("other", "3")},
			"$KV.B.k.x=2 other=3", 0,
		},
		"an object store's name": {
			func(c *api.StreamConfig) { c.Name, c.AllowRollup = "OBJ_B", true },
			[]command.IngestMsg{on("$O.A.M.x", "1"), on("$O.A.M.x", "2", "Nats-Rollup", "sub")},
			"$O.B.M.x=2", 0,
		},
		"no bucket":                     {func(c *api.StreamConfig) { c.Name = "KV_B" }, []command.IngestMsg{on("$KV.A.k", "1")}, "$KV.A.k=1", 0},
		"roll-ups that are not allowed": {nil, []command.IngestMsg{on("a", "1"), on("a", "2", "Nats-Rollup", "sub")}, "a=1 a=2", 0},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t, c.tweak)
			in := sent(m, slices.Clone(c.send)...)
			r := apply(t, m, in.AppendTo(nil))
			if got := held(t, m); r.Err != nil || got != c.want {
				t.Errorf("holds %q, want %q (%v)", got, c.want, r.Err)
			}
			if p := r.Position; p.Through != uint64(len(c.send)) || p.Chain != in.Chain || p.Gaps != c.left || p.Msgs+p.Gaps != p.Through {
				t.Errorf("position %+v", p)
			}
		})
	}
}

// A stream with discard new stores the part of a batch that fits, and the rest once it has space.
func TestIngestTakesWhatFits(t *testing.T) {
	for name, tweak := range map[string]func(*api.StreamConfig){
		"messages": func(c *api.StreamConfig) { c.MaxMsgs = 2 },
		"bytes": func(c *api.StreamConfig) {
			c.MaxBytes = 2 * int64((&storage.Message{Subject: "a", Data: []byte("1")}).Size())
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t, func(c *api.StreamConfig) { c.Discard = api.DiscardNew; tweak(c) })
			in := sent(m, on("a", "1"), on("a", "2"), on("a", "3"), on("a", "4"))
			part := sent(m, on("a", "1"), on("a", "2"))
			r := apply(t, m, in.AppendTo(nil))
			if p := r.Position; !errors.Is(r.Err, ErrFull) || p == nil || p.Through != 2 || p.Chain != part.Chain || p.Msgs != 2 || held(t, m) != "a=1 a=2" {
				t.Fatalf("%v, %+v, holds %q", r.Err, p, held(t, m))
			}
			rest := sent(m, on("a", "3"), on("a", "4"))
			if rest.Chain != in.Chain {
				t.Error("the chain of the rest does not end like that of the whole")
			}
			if r = apply(t, m, rest.AppendTo(nil)); !errors.Is(r.Err, ErrFull) || r.Position.Through != 2 {
				t.Errorf("full: %v, %+v", r.Err, r.Position)
			}
			apply(t, m, (&command.DeleteMsg{Seq: 1}).AppendTo(nil))
			if r = apply(t, m, rest.AppendTo(nil)); !errors.Is(r.Err, ErrFull) || r.Position.Through != 3 || held(t, m) != "a=2 a=3" {
				t.Errorf("room for one: %v, %+v, holds %q", r.Err, r.Position, held(t, m))
			}
		})
	}
}

// If only part of an edge's batch is stored, the hash of the export's history at the new position
// includes the sequence gaps before that position.
func TestIngestCutAfterAGap(t *testing.T) {
	m := newMachine(t, func(c *api.StreamConfig) { c.MaxMsgs, c.Discard = 1, api.DiscardNew })
	seed := exportdata.Seed(exportdata.UID{7}, 1, 1)
	var links exportdata.Chainer
	gap := exportdata.Gap{First: 2, Last: 4, Reason: exportdata.GapRemoved}
	want := links.Gap(links.Msg(seed, 1, "a", nil, []byte("1")), gap)
	c := &command.Ingest{
		Edge: "E", UID: [16]byte{7}, Incarnation: 1, Base: 1, First: 1, Through: 5, PrevChain: seed, Chain: [16]byte{9},
		Gaps: []command.Gap{{First: 2, Last: 4, Reason: uint8(exportdata.GapRemoved)}},
		Msgs: []command.IngestMsg{{Seq: 1, Subject: "a", Data: []byte("1")}, {Seq: 5, Subject: "a"}},
	}
	r := apply(t, m, c.AppendTo(nil))
	if p := r.Position; !errors.Is(r.Err, ErrFull) || p.Through != 4 || p.Chain != want || p.Gaps != 3 || p.Msgs != 1 {
		t.Errorf("%v, %+v", r.Err, p)
	}
}

// A republishing stream reports the messages that it stored from an edge's batch.
func TestIngestReportsStoredMessages(t *testing.T) {
	m := newMachine(t, func(c *api.StreamConfig) { c.RePublish = &api.RePublish{Source: ">", Destination: "r.>"} })
	r := apply(t, m, sent(m, on("a", "1"), on("b", "2"), on("a", "3")).AppendTo(nil))
	var got []string
	for _, x := range r.Stored {
		got = append(got, fmt.Sprintf("%d %s after %d", x.Seq, x.Subject, x.Prev))
	}
	if want := []string{"1 a after 0", "2 b after 0", "3 a after 1"}; !slices.Equal(got, want) {
		t.Errorf("taken %q, want %q", got, want)
	}
}

// In an interest stream, a message that no consumer needs takes no space, so it does not make
// limits remove other messages.
func TestUnwantedMessagesChangeNothing(t *testing.T) {
	for _, discard := range []api.DiscardPolicy{api.DiscardOld, api.DiscardNew} {
		for name, send := range map[string]func(m *Machine) Result{
			"publish": func(m *Machine) Result { return apply(t, m, pub(3, "other", "3")) },
			"batch": func(m *Machine) Result {
				c := command.Batch{Msgs: []command.Publish{{Time: 3, Subject: "other"}, {Time: 3, Subject: "other"}}}
				return apply(t, m, c.AppendTo(nil))
			},
			"edge": func(m *Machine) Result { return apply(t, m, sent(m, on("other", "1"), on("other", "2")).AppendTo(nil)) },
		} {
			t.Run(fmt.Sprint(name, discard), func(t *testing.T) {
				m := newMachine(t, func(c *api.StreamConfig) { c.Retention, c.MaxMsgs, c.Discard = api.InterestPolicy, 2, discard })
				m.SetNeeded(func(_ uint64, subject string) bool { return subject == "wanted" })
				apply(t, m, pub(1, "wanted", "1"))
				apply(t, m, pub(2, "wanted", "2"))
				r := send(m)
				if r.Refused != nil || r.Err != nil || (r.Seq < 3) != (name == "edge") || held(t, m) != "wanted=1 wanted=2" {
					t.Errorf("%+v, holds %q", r, held(t, m))
				}
			})
		}
	}
}

// The edge removes what the hub has acknowledged, so the position must show what no consumer wanted.
func TestUnwantedExportIsRejected(t *testing.T) {
	for rules, stored := range map[Rules]uint64{RulesThird: 2, RulesFourth: 1} {
		m := newMachine(t, func(c *api.StreamConfig) { c.Retention = api.InterestPolicy })
		m.SetRules(rules)
		m.SetNeeded(func(_ uint64, subject string) bool { return subject == "wanted" })
		r := apply(t, m, sent(m, on("other", "1"), on("wanted", "2")).AppendTo(nil))
		if p := r.Position; p.Msgs != stored || p.Gaps != 2-stored || m.store.State().Last != stored || held(t, m) != "wanted=2" {
			t.Errorf("rules %d: %+v, holds %q", rules, p, held(t, m))
		}
	}
}

// With discard new, lowered limits remove nothing. A message that replaces another without growing
// the stream is still accepted.
func TestLoweredLimitsKeepWhatIsStored(t *testing.T) {
	for name, lower := range map[string]func(*api.StreamConfig){
		"messages": func(c *api.StreamConfig) { c.MaxMsgs = 2 },
		"bytes":    func(c *api.StreamConfig) { c.MaxBytes = 40 },
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t, func(c *api.StreamConfig) { c.MaxMsgsPer, c.Discard = 1, api.DiscardNew })
			for i := range 4 {
				apply(t, m, pub(int64(i), fmt.Sprint("k", i), "1"))
			}
			cfg := *m.Config()
			lower(&cfg)
			j, err := json.Marshal(&cfg)
			if err != nil {
				t.Fatal(err)
			}
			apply(t, m, (&command.SetConfig{JSON: j}).AppendTo(nil))
			if r := apply(t, m, pub(5, "k9", "1")); r.Refused == nil {
				t.Error("a new key is taken")
			}
			if r := apply(t, m, pub(5, "k0", "2")); r.Refused != nil {
				t.Errorf("a key is not overwritten: %v", r.Refused)
			}
			if got := held(t, m); got != "k1=1 k2=1 k3=1 k0=2" {
				t.Errorf("holds %q", got)
			}
		})
	}
}

// Messages acknowledged under version 1 of the replay rules survive a replay, although the current
// rules would refuse them.
func TestReplayByTheFirstRules(t *testing.T) {
	m := newMachine(t, func(c *api.StreamConfig) { c.Discard = api.DiscardNew })
	m.SetRules(RulesFirst)
	for i := range 4 {
		apply(t, m, pub(int64(i), "a", fmt.Sprint(i)))
	}
	cfg := *m.Config()
	cfg.MaxMsgs = 2
	j, err := json.Marshal(&cfg)
	if err != nil {
		t.Fatal(err)
	}
	apply(t, m, (&command.SetConfig{JSON: j}).AppendTo(nil))
	apply(t, m, (&command.DeleteMsg{Seq: 3}).AppendTo(nil))
	apply(t, m, pub(5, "a", "acknowledged"))
	if got := held(t, m); got != "a=3 a=acknowledged" {
		t.Errorf("holds %q", got)
	}
	if r := apply(t, m, sent(m, on("a", "1")).AppendTo(nil)); !errors.Is(r.Err, ErrFull) || r.Position != nil {
		t.Errorf("a batch as a whole: %v, %+v", r.Err, r.Position)
	}
}
