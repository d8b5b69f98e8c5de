package gateway

import (
	"strings"

	"petiole/internal/broker"
)

// The bugs that a build tag can inject, each with the test that must detect it.
const (
	sendOn          = iota + 1 // a message crosses a second gateway; build tag mutant_gatewayloop, detected by TestNoLoops
	replyByInterest            // replies are routed by interest alone; build tag mutant_replyinterest, detected by TestRepliesFindBack
	queueEverywhere            // every cluster serves a queue group's message; build tag mutant_queueeverywhere, detected by TestNearestMember
	sendBeforeEnd              // messages cross before the initial interest is complete; build tag mutant_beforeend, detected by TestNothingCrossesBeforeEnd
)

// mutateGroup returns queue unchanged, except in a build with the deliberate bug
// mutant_queueeverywhere. There it returns a different queue group in each cluster.
func mutateGroup(queue, cluster string) string {
	if mutant == queueEverywhere && queue != "" {
		return queue + "\n" + cluster
	}
	return queue
}

// mutateDelivery reports whether a deliberate bug, enabled by a build tag, has delivered the
// message. It returns false in normal builds.
func mutateDelivery(p *broker.Publisher, m *broker.Forwarded) bool {
	if mutant == queueEverywhere {
		for i := range m.Groups {
			m.Groups[i], _, _ = strings.Cut(m.Groups[i], "\n")
		}
	}
	if mutant == sendOn {
		p.PublishBytes(m.Subject, m.Reply, m.Header, m.Data)
	}
	return mutant == sendOn
}
