package service

import (
	"time"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/stream"
)

// rulesRetry is the interval at which a leader retries switching its stream to the newest version
// of the replay rules.
const rulesRetry = 10 * time.Second

// raiseRules switches the stream to the newest version of the replay rules. A replicated stream
// needs a log entry for that, which the cluster refuses until all nodes are upgraded. Meanwhile
// the stream gets the newest version that they all know. The caller holds the lock.
func (t *term) raiseRules() {
	if !t.r.Replicated {
		t.r.UseLatestRules()
		return
	}
	have := max(t.r.Machine.Rules(), t.rulesProposed)
	for rules := stream.RulesCurrent; rules > have; rules-- {
		cmd := command.Rules{Number: uint8(rules)}
		if t.order.ProposeLazy(t.r.Group, nil, cmd.AppendTo(nil)) == nil {
			t.rulesProposed, have = rules, rules
		}
	}
	if have < stream.RulesCurrent {
		t.arm(t.env.Clock.Moment().Add(rulesRetry))
	}
}
