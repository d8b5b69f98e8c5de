package hub

import (
	"cmp"
	"fmt"

	"petiole/internal/broker"
	"petiole/internal/fleet"
	"petiole/internal/ops/admin"
)

// sinkSteps returns a step for each sink of a stream.
func sinkSteps(sinks []fleet.Sink, account, stream string) (steps []admin.Step) {
	for i := range sinks {
		if s := &sinks[i]; s.Stream == stream && s.Account == linkAccount(account) {
			detail := fmt.Sprintf("from stream %s into %s: %s", stream, s.Destination, s.Summary)
			steps = append(steps, admin.Step{To: "sink " + s.Name, Reached: s.Error == "", Detail: detail})
		}
	}
	return steps
}

// sinksReached returns a step for each sink of the streams that store the message in the dry run x.
func sinksReached(sinks []fleet.Sink, x broker.Explanation) (steps []admin.Step) {
	for _, r := range x.Receivers {
		if r.Refused == "" && (r.Kind == broker.KindStream || r.Kind == broker.KindNode && r.Leader != "") {
			steps = append(steps, sinkSteps(sinks, r.Account, cmp.Or(r.Leader, r.Name))...)
		}
	}
	return steps
}
