package node

import (
	"cmp"
	"fmt"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/broker/sender"
)

const (
	shownSenders   = 3
	shownThrottled = 10
	throttledAfter = 5 * time.Minute
)

// largestSenders returns the senders that the status lists.
func (n *Node) largestSenders() []sender.Report {
	list := n.Broker.LargestSenders(shownSenders)
	for i := range list {
		list[i].Account = displayAccount(list[i].Account)
	}
	return list
}

// senderProblems lists the senders that keep exceeding their limit. The texts have no changing figures,
// because an edge reports each change to its hub.
func (n *Node) senderProblems() (list health.List) {
	all := n.Broker.Throttled(throttledAfter)
	for _, t := range all[:min(len(all), shownThrottled)] {
		object := health.Object{Type: "sender", Account: displayAccount(t.Account), Name: cmp.Or(t.IP, t.User, "this process")}
		who := "the sender at " + object.Name
		if object.Name == t.User {
			who = fmt.Sprintf("user %q", t.User)
		}
		if object.Account != "" {
			who += " of account " + object.Account
		}
		if t.Client != "" {
			who += fmt.Sprintf(" (first as client %q)", t.Client)
		}
		list.Add(health.SenderThrottled.New("%s has exceeded its limit of %v/s for five minutes, and is throttled: correct the device, or raise its rate in `publish_limits`",
			who, plan.Volume(t.Rate)).Of(object))
	}
	return list
}
