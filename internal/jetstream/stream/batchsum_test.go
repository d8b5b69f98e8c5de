package stream

import (
	"slices"
	"strings"
	"testing"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
)

// Limits apply to an atomic batch as a whole. Version 2 of the replay rules lacks that check, so
// under that version every batch in this test is accepted.
func TestBatchSum(t *testing.T) {
	const overhead = 31 // bytes of overhead for a message on "s"
	for _, c := range []struct {
		name          string
		discard       api.DiscardPolicy
		perSubject    int64
		exported      int // number of messages that the hub already has; -1: the stream has no export
		stored, batch []int
		refused       bool
	}{
		{"each replaces the large first message", api.DiscardNew, 3, -1, []int{500, 50, 50}, []int{450, 450, 450}, true},
		{"each replaces its equal", api.DiscardNew, 3, -1, []int{300, 300, 300}, []int{300, 300, 300}, false},
		{"it replaces its own messages", api.DiscardNew, 1, -1, []int{900}, []int{800, 800, 800}, false},
		{"it pushes out old messages", api.DiscardOld, -1, -1, []int{400, 400}, []int{600, 600}, false},
		{"it pushes out what the hub has", api.DiscardOld, -1, 2, []int{400, 400}, []int{400, 400}, false},
		{"the hub has only the first", api.DiscardOld, -1, 1, []int{400, 400}, []int{400, 400}, true},
		{"an empty exported stream", api.DiscardOld, -1, 0, nil, []int{600, 600}, true},
	} {
		for _, rules := range []Rules{RulesSecond, RulesCurrent} {
			m := newMachine(t, func(cfg *api.StreamConfig) { cfg.Discard, cfg.MaxMsgsPer, cfg.MaxBytes = c.discard, c.perSubject, 1000 })
			m.SetRules(rules)
			for _, size := range c.stored {
				apply(t, m, pub(1, "s", strings.Repeat("x", size-overhead)))
			}
			if c.exported >= 0 {
				apply(t, m, (&command.Hold{To: "HUB", Through: uint64(c.exported), Rules: command.HoldLimits}).AppendTo(nil))
			}
			var b command.Batch
			for _, size := range c.batch {
				b.Msgs = append(b.Msgs, command.Publish{Time: 1, Subject: "s", Data: make([]byte, size-overhead)})
			}
			before, r := seqs(t, m), apply(t, m, b.AppendTo(nil))
			if want := c.refused && rules == RulesCurrent; (r.Refused != nil) != want || slices.Equal(seqs(t, m), before) != want {
				t.Errorf("%s, rules %d: refused %v, messages %v", c.name, rules, r.Refused, seqs(t, m))
			}
			if st := m.store.State(); rules == RulesCurrent && st.Bytes > 1000 {
				t.Errorf("%s: the stream has %d bytes", c.name, st.Bytes)
			}
		}
	}
}
