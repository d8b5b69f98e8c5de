package stream

import (
	"slices"
	"testing"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

// heldSeqs returns the sequences that the store holds.
func heldSeqs(t *testing.T, m *Machine) (seqs []uint64) {
	t.Helper()
	if err := m.store.Range(0, func(msg storage.Message) bool { seqs = append(seqs, msg.Seq); return true }); err != nil {
		t.Fatal(err)
	}
	return seqs
}

// A stored subject that contains "*" or ">" matches only itself. Under RulesSecond it still acts as
// a wildcard pattern, because older versions had that bug and their records must replay the same
// way.
func TestStoredNamesAreNoPatterns(t *testing.T) {
	for name, c := range map[string]struct {
		do           func(m *Machine, star string)
		want, second []uint64
	}{
		"a lower limit": {func(m *Machine, _ string) {
			cfg := *m.Config()
			cfg.MaxMsgsPer = 1
			apply(t, m, configured(t, &cfg))
		}, []uint64{1, 3, 4}, []uint64{4}},
		"a rollup": {func(m *Machine, star string) {
			apply(t, m, pub(1, star, "", HeaderRollup, "sub"))
		}, []uint64{5}, []uint64{5}},
		"a republished rollup": {func(m *Machine, star string) {
			apply(t, m, pub(1, star, "", HeaderRollup, "sub", "Nats-Stream", "OTHER"))
		}, []uint64{1, 4, 5}, []uint64{5}},
		"an expected sequence": {func(m *Machine, star string) {
			apply(t, m, pub(1, star, "", "Nats-Expected-Last-Subject-Sequence", "3"))
		}, []uint64{1, 2, 3, 4, 5}, []uint64{1, 2, 3, 4}},
		"a purge in pieces": {func(m *Machine, _ string) {
			m.SetRemovalBatch(1)
			apply(t, m, (&command.Purge{Subject: "a.*", Seq: 3}).AppendTo(nil))
			for goOn(t, m, 1) {
			}
		}, []uint64{3, 4}, []uint64{2, 3, 4}},
	} {
		for _, star := range []string{"a.*", "a.>", ">"} {
			if star == ">" && name == "a purge in pieces" {
				continue // skip this case: the purge's filter does not select the stored subject ">"
			}
			for rules, want := range map[Rules][]uint64{RulesCurrent: c.want, RulesSecond: c.second} {
				m := newMachine(t, func(c *api.StreamConfig) { c.AllowRollup = true })
				m.SetRules(RulesSecond)
				apply(t, m, (&command.Rules{Number: uint8(rules)}).AppendTo(nil))
				for _, subject := range []string{"a.b", star, star, "a.c"} {
					apply(t, m, pub(1, subject, ""))
				}
				c.do(m, star)
				if got := heldSeqs(t, m); !slices.Equal(got, want) {
					t.Errorf("%s with %q by rules %d leaves %v, want %v", name, star, rules, got, want)
				}
			}
		}
	}
}

func TestRollupByThirdRulesIsLiteral(t *testing.T) {
	m := newMachine(t, func(c *api.StreamConfig) { c.AllowRollup = true })
	m.SetRules(RulesThird)
	apply(t, m, pub(1, "a.b", ""))
	apply(t, m, pub(1, "a.*", "", HeaderRollup, "sub"))
	if got := heldSeqs(t, m); !slices.Equal(got, []uint64{1, 2}) {
		t.Errorf("the rollup leaves %v", got)
	}
}

// A mirror takes a rollup's subject as a pattern only if its origin did.
func TestMirrorFollowsRollupOfAPattern(t *testing.T) {
	published := func(kv ...string) func(*Machine) {
		return func(m *Machine) { apply(t, m, pub(1, "a.*", "", append(kv, HeaderRollup, "sub")...)) }
	}
	exported := func(m *Machine) {
		in := command.IngestMsg{Subject: "a.*", Header: header(HeaderRollup, "sub", wire.HeaderRolledUp, "2")}
		if _, err := ingestOne(m, &in); err != nil {
			t.Fatal(err)
		}
	}
	both, last := []uint64{1, 2}, []uint64{2}
	for name, c := range map[string]struct {
		rollUp         func(*Machine)
		transforms     []api.SubjectTransform
		origin, mirror []uint64
	}{
		"published":        {published(), nil, last, last},
		"published again":  {published(wire.HeaderRolledUp, "7"), nil, last, last},
		"renamed":          {published(), []api.SubjectTransform{{Source: "b.*", Destination: "a.$1"}}, last, both},
		"delivered":        {published(wire.HeaderRolledUp, "2", wire.HeaderRolledUp, wire.RolledUpLiteral), nil, both, both},
		"republished":      {published(wire.HeaderRolledUp, "2", "Nats-Stream", "OTHER"), nil, both, both},
		"a similar header": {published("X-Nats-Stream", "a"), nil, last, last},
		"a continued line": {published("X-Nats-Stream", "OTHER", "Nats-Subject", "a"), nil, both, both},
		"exported, marked": {exported, nil, both, both},
	} {
		origin := newMachine(t, func(c *api.StreamConfig) { c.AllowRollup = true })
		apply(t, origin, pub(1, "a.b", ""))
		c.rollUp(origin)
		stored, found, err := origin.latest("a.*", nil)
		if err != nil || !found {
			t.Fatalf("%s: the rollup is not stored: %v", name, err)
		}
		src := &api.StreamSource{Name: "O", SubjectTransforms: c.transforms}
		mirror := newMachine(t, func(c *api.StreamConfig) { c.AllowRollup, c.Subjects, c.Mirror = true, nil, src })
		record := command.Copy{Key: src.Key(), To: command.CopyPosition{Through: 2}}
		record.Msgs = []command.CopyMsg{{Seq: 1, Subject: "a.b"}, {Seq: 2, Subject: "a.*", Header: stored.Header}}
		if r := apply(t, mirror, record.AppendTo(nil)); r.Err != nil {
			t.Fatal(r.Err)
		}
		if o, m := heldSeqs(t, origin), heldSeqs(t, mirror); !slices.Equal(o, c.origin) || !slices.Equal(m, c.mirror) {
			t.Errorf("%s: the origin holds %v and the mirror %v, want %v and %v", name, o, m, c.origin, c.mirror)
		}
	}
}
