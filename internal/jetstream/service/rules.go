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
// needs a log entry for that, which the cluster refuses until all nodes are upgraded. The caller
// holds the lock.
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
