package explain

import (
	"path"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/broker"
	"petiole/node/ops/admin"
	"petiole/node/ops/why"
	"petiole/sync/live"
)

// This file is the part of `hub why` that concerns an edge's exports. An exported stream takes no
// message from the hub, and the hub's streams get an exported message only through its export.

// exportOf returns the export that takes the messages on subj, a subject at the edge. If it is not
// sure, the export is one of a whole stream, whose subjects only the edge knows.
func exportOf(exports []fleet.Export, subj string) (x *fleet.Export, sure bool) {
	for i := range exports {
		set := exports[i].Set()
		// The name of a stream in a named account has the form ACCOUNT/STREAM.
		if bucket, ok := strings.CutPrefix(path.Base(exports[i].Stream), plan.BucketPrefix); ok && len(set.Subjects) == 0 {
			set = subject.SetOf("$KV." + bucket + ".>")
		}
		if subject.In(set, subj) {
			return &exports[i], true
		}
		if len(set.Subjects) == 0 && x == nil && path.Base(exports[i].Stream) != plan.ReducedStream(exports[i].To) {
			x = &exports[i]
		}
	}
	return x, false
}

// toExportedStream completes the description of a message for an edge with these exports.
func toExportedStream(c live.Crossing, exports []fleet.Export) live.Crossing {
	switch x, sure := exportOf(exports, c.Subject); {
	case x == nil || c.Stopped != "":
	case c.Domain == "":
		c.Condition = "unless only the edge's stream " + x.Stream + " wants it: an exported stream takes nothing from the hub"
	case sure && strings.HasPrefix(c.Subject, "$KV."):
		c.Stopped = "the edge exports " + x.Stream + ", and an exported bucket takes no writes from the hub; write at the edge"
	}
	return c
}

// fromExportedStream returns the path of a live message from an edge with these exports. arrived is
// the broker's dry run.
func fromExportedStream(from string, c live.Crossing, arrived broker.Explanation, exports []fleet.Export) admin.Path {
	x, sure := exportOf(exports, c.Subject)
	if x == nil || c.Entry == "" {
		return why.ArrivalPath(from, c, arrived)
	}
	for i := range arrived.Receivers {
		switch r := &arrived.Receivers[i]; {
		case r.Refused != "" || r.Kind != broker.KindStream && r.Leader == "", plan.Summarises(x.Reduce):
		case sure:
			r.Refused = "the edge exports the message, so the hub stores it only through the export to " + x.Target()
		default:
			r.Condition = "unless the edge's exported stream " + x.Stream + " stores it"
		}
	}
	p := why.ArrivalPath(from, c, arrived)
	if sure && x.Raw() {
		p.Steps = append(p.Steps, why.RuleStep(x.Target(), x.Reduce, c.Subject, x.Error))
	} else if sure && x.Paused == "" && x.Error == "" {
		p.Steps = append(p.Steps, admin.Step{To: "export to " + x.To, Reached: true, Detail: "carries it from the edge's stream " + x.Stream})
	}
	return p
}
