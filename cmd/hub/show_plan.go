package main

import (
	"cmp"
	"fmt"
	"io"

	"petiole/cmd/internal/cli"
	"petiole/hub/fleet/commands/planning"
	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/accounts"
)

// writePlan prints an edge's plan (its configuration from the hub), rights and JetStream domain. st
// is the edge's response to the plan, or nil if it has never responded.
func writePlan(out io.Writer, v *planning.PlanView, st *plan.Status) {
	var state string
	switch {
	case v.Key == "":
		state = "pending: the edge gets it when it joins"
	case st == nil, st.State == plan.Pending && st.Reason == "":
		state = "pending: the edge has not confirmed it yet"
	case st.State == plan.Applied && st.Reason != "":
		state = "applied in part: " + st.Reason
	case st.State == plan.Applied && len(st.Refused) > 0:
		state = "applied in part"
	case st.State == plan.Applied:
		state = "applied"
	case st.State == plan.TooNew:
		state = "too new: " + st.Reason
	default:
		state = string(st.State) + ": " + st.Reason
	}
	fmt.Fprintf(out, "\nplan %s\n", state)
	cli.WriteLines(out, "  ", v.Plan.Lines())
	if v.Skipped {
		fmt.Fprintln(out, "warning: this is not its group's plan, because `hub fleet apply` has skipped the edge; `hub fleet diff FILE` shows why, or what it lacks")
	}
	if st != nil && st.Warning != "" {
		fmt.Fprintln(out, "warning:", st.Warning)
	}
	if st != nil {
		cli.WriteRefusals(out, "refused by the edge", st.Refused)
	}
	all := registry.Rights{Streams: v.Streams, Extra: *v.Plan.Rights(v.Extra)}
	for _, p := range []*plan.Permission{&all.Extra.Publish, &all.Extra.Subscribe} {
		p.Allow = append(p.Live, p.Allow...)
	}
	fmt.Fprintf(out, "rights in account %s\n", cmp.Or(v.Account, accounts.Global))
	cli.WriteLines(out, "  ", all.Lines())
	if v.Manage {
		fmt.Fprintf(out, "domain %s\n", v.Domain)
	} else {
		fmt.Fprintf(out, "domain %s (needs --manage)\n", v.Domain)
	}
}
