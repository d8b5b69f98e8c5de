package planning

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/hub/fleet/change"
	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/accounts"
)

// review gathers the facts for one command that changes plans, and keeps their judgement.
type review struct {
	*Planner
	reports map[string]*fleet.Edge // by device key; nil for an invitation, which concerns no running edge
	running map[string]*plan.Plan  // see [change.Facts.Running]
	given   registry.Rights        // see [change.Facts.Given]
	Intent

	*registry.Proposal // nil until the registry has called judge
	effects            []change.Effect
}

// newReview begins the review of a change that concerns joined edges.
func (p *Planner) newReview(intent Intent) review {
	report := p.Scope.Report()
	var starts map[string]time.Time
	if cluster, ok := p.Scope.(interface{ Starts() map[string]time.Time }); ok {
		starts = cluster.Starts()
	}
	return review{Planner: p, reports: change.ReportsByKey(report.Edges), running: p.offline.Known(&report, starts, p.Registry.Targets()), Intent: intent}
}

// errWithheld cancels a change whose review is the command's result.
var errWithheld = errors.New("nothing is changed")

func withheldIsDone(err error) error {
	if errors.Is(err, errWithheld) {
		return nil
	}
	return err
}

// judge returns the [registry.Review]. decide sees the effects, and may cancel the change.
func (r *review) judge(decide func() error) registry.Review {
	return func(p *registry.Proposal) ([]registry.RiskyChange, error) {
		after := p.After()
		facts := change.Facts{Reports: r.reports, Running: r.running, Given: r.given, Streams: change.StreamsOf(p.RiskyChanges, slices.Concat(p.Targets, after)...)}
		change.AddNewBuckets(facts.Streams, p.Updates)
		r.Impact.Measure(facts.Streams, after)
		r.Proposal, r.effects = p, change.Consequences(p, facts)
		if err := decide(); err != nil || r.DryRun {
			return nil, cmp.Or(err, errWithheld)
		}
		open := p.RiskyChanges
		if r.reports != nil { // a corrected risky change must not return with a change that is meant
			open, _ = change.Open(open, p.Targets, facts, p.Time)
		}
		for i := range r.effects {
			if !r.Yes {
				open = append(open, r.effects[i].Doubts...)
			}
		}
		return open, nil
	}
}

func (r *review) riskyChanges() (all []registry.RiskyChange) {
	for i := range r.effects {
		all = append(all, r.effects[i].RiskyChanges...)
	}
	return all
}

// warnings describes all that makes the change need --yes.
func (r *review) warnings() []change.Summary {
	var renamings []change.Summary
	for i := range r.Updates {
		if lines := r.effects[i].Renaming; lines != nil {
			renamings = append(renamings, about(&r.Updates[i], lines...))
		}
	}
	return slices.Concat(change.Warnings(r.riskyChanges()), change.Narrowed(r.Updates), change.Summarise(renamings))
}

// maxWarnings is how many warnings a refusal repeats.
const maxWarnings = 6

// refuseRiskyChanges returns an error if the change does a risky change that the operator has not confirmed.
func (r *review) refuseRiskyChanges() error {
	list := r.warnings()
	if len(list) == 0 || r.Yes || r.DryRun {
		return nil
	}
	var lines []string
	for _, w := range list[:min(len(list), maxWarnings)] {
		lines = append(lines, w.Lines...)
	}
	return fmt.Errorf("%s Nothing is changed: if you accept the risk, add --yes", strings.Join(lines, " "))
}

// behind is [registry.Update.Behind].
func (r *review) behind(t registry.Target) bool {
	return r.reports[t.Key] != nil && r.reports[t.Key].Plan.HasNewer()
}

// announce sends the changed plans to the linked edges.
func (r *review) announce(edges string) {
	var changed []string
	for i := range r.Updates {
		if u := &r.Updates[i]; u.Changed && !slices.Contains(changed, u.Account) {
			changed = append(changed, u.Account)
		}
	}
	if len(changed) > 0 && !r.DryRun {
		r.Log.Info("plans changed", "edges", edges, "count", len(r.Updates))
		r.Link.Review(changed...)
	}
}

// groupNotes returns a function that notes if an update leaves an edge unlike its group.
func (r *review) groupNotes() func(*registry.Updated) []string {
	groupOf := registry.GroupFinder(r.Groups, r.Targets)
	return func(u *registry.Updated) []string {
		switch i := groupOf(u.Name); {
		case !u.Changed || i < 0 || r.Groups[i].Fits(&u.Target):
			return nil
		case r.Lags(u):
			return []string{"it has missed a change of its group; run `hub fleet apply` again"}
		}
		return []string{"it now differs from its group; `hub fleet show` prints a fleet file with this change"}
	}
}

// targetNotes returns a function that warns about the streams that an edge's exports begin to fill, or that it
// begins to import. It asks the cluster once for each stream.
func (r *review) targetNotes(ctx context.Context) func(next, before *registry.Rights) []string {
	known := map[accounts.StreamID]string{}
	bucketNotes := r.bucketNotes()
	return func(next, before *registry.Rights) (notes []string) {
		for _, x := range plan.WithUnreduced(next.Exports) {
			if before.Fills(x.To) {
				continue
			}
			to := accounts.StreamOf(next.Account, x.To)
			if _, asked := known[to]; !asked {
				known[to] = r.Streams.TargetWarning(ctx, to.Account, to.Name)
			}
			if known[to] != "" && !slices.Contains(notes, known[to]) {
				notes = append(notes, known[to])
			}
		}
		return append(notes, bucketNotes(next, before)...)
	}
}
