package stream

import (
	"slices"
	"testing"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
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
