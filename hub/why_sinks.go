package hub

import (
	"cmp"
	"fmt"
	"slices"

	"petiole/internal/app"
	"petiole/internal/broker"
	"petiole/internal/ops/admin"
)

// sinkSteps returns a step for each sink of a stream, and of its mirrors and sources.
func sinkSteps(n *app.Node, account, stream string) (steps []admin.Step) {
	sinks := n.Sinks()
	for i := range sinks {
		s := &sinks[i]
		if s.Account != linkAccount(account) || !slices.Contains(feeders(n, s.Account, s.Stream), stream) {
			continue
		}
		from := stream
		if s.Stream != stream {
			from = fmt.Sprintf("%s (which copies %s, as far as its filters allow)", s.Stream, stream)
		}
		detail := fmt.Sprintf("from stream %s into %s: %s", from, s.Destination, s.Summary)
		steps = append(steps, admin.Step{To: "sink " + s.Name, Reached: s.Error == "", Detail: detail})
	}
	return steps
}

// sinksReached returns a step for each sink of the streams that store the message in the dry run x.
func sinksReached(n *app.Node, x broker.Explanation) (steps []admin.Step) {
	for _, r := range x.Receivers {
		if r.Refused == "" && (r.Kind == broker.KindStream || r.Kind == broker.KindNode && r.Leader != "") {
			steps = append(steps, sinkSteps(n, r.Account, cmp.Or(r.Leader, r.Name))...)
		}
	}
	return steps
}
