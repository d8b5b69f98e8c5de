package explain

import (
	"cmp"
	"fmt"
	"slices"

	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/node/ops/admin"
)

// sinkSteps returns a step for each sink of a stream, and of its mirrors and sources.
func (e *Explainer) sinkSteps(account, stream string) (steps []admin.Step) {
	sinks := e.Sinks()
	for i := range sinks {
		s := &sinks[i]
		if s.Account != accounts.Short(account) || !slices.Contains(e.Streams.Feeders(s.Account, s.Stream), stream) {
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

// sinksReached returns the onward steps of the streams that store the message in the dry run x.
func (e *Explainer) sinksReached(x broker.Explanation) (steps []admin.Step) {
	for _, r := range x.Receivers {
		if r.Refused == "" && (r.Kind == broker.KindStream || r.Kind == broker.KindNode && r.Leader != "") {
			steps = append(steps, e.onwardSteps(r.Account, cmp.Or(r.Leader, r.Name), r.As)...)
		}
	}
	return steps
}
