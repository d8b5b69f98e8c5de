package gateway

import (
	"strings"

	"petiole/internal/broker"
)

// The bugs that a build tag can inject, each with the test that must detect it.
const (
	sendOn          = iota + 1 // mutant_gatewayloop: TestNoLoops
	replyByInterest            // mutant_replyinterest: TestRepliesFindBack
	queueEverywhere            // mutant_queueeverywhere: TestNearestMember
	sendBeforeEnd              // mutant_beforeend: TestNothingCrossesBeforeEnd
)

// mutateGroup returns queue. The mutant makes it a different group in each cluster.
func mutateGroup(queue, cluster string) string {
	if mutant == queueEverywhere && queue != "" {
		return queue + "\n" + cluster
	}
	return queue
}

// mutateDelivery reports whether a mutant has delivered the message.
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
