package service

import (
	"time"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/stream"
)

// rulesRetry is the interval at which a leader retries the upgrade to the current rules.
const rulesRetry = 10 * time.Second

// raiseRules moves the stream to the newest rules. A replicated stream needs an entry for that,
// which the cluster refuses until all nodes are upgraded. The caller holds the lock.
func (t *term) raiseRules() {
	if !t.r.Replicated {
		t.r.Machine.SetRules(stream.RulesCurrent)
		return
	}
	if t.r.Machine.Rules() == stream.RulesCurrent || t.rulesProposed {
		return
	}
	cmd := command.Rules{Number: uint8(stream.RulesCurrent)}
	t.rulesProposed = t.env.Order.ProposeLazy(t.r.Group, nil, cmd.AppendTo(nil)) == nil
	if !t.rulesProposed {
		t.arm(t.env.Clock.Moment().Add(rulesRetry))
	}
}
