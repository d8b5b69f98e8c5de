package hub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"petiole/hub/devices"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/ops/admin"
)

// SetRequest changes the plan and the rights of invited edges.
type SetRequest struct {
	Pattern string       `json:"pattern"`
	Edit    devices.Edit `json:"edit"`
	Force   bool         `json:"force,omitempty"`
	Expect  *plan.Expect `json:"expect,omitempty"` // for the exports in Edit, or without any for the edge
}

// Command returns the name of the admin command that takes r, and returns a list of [SetResult].
func (r *SetRequest) Command() string {
	switch {
	case r.Edit.Reduce != nil:
		return setReduceCommand
	case r.Expect != nil:
		return setExpectCommand
	}
	return setCommand
}

// SetResult describes the change of one edge or invitation.
type SetResult struct {
	Name       string   `json:"name"`
	Invitation bool     `json:"invitation,omitempty"`
	Changed    bool     `json:"changed"`
	Changes    []string `json:"changes,omitempty"`
	NameToken  string   `json:"name_token,omitempty"` // what {name} stands for, if that is not the name
	Notes      []string `json:"notes,omitempty"`
}

const noteBehind = "the edge has a newer plan, as after a restore of the hub, and keeps it until this one is the same; " +
	"compare with `edge plan` there and repeat the other lost changes, or send this plan with --force, which ends all that it lacks"

// set changes the plan and the rights of all edges and invitations that match the request. If one
// change fails, it changes none.
func (e edgeServer) set(ctx context.Context, req *SetRequest) ([]SetResult, error) {
	if err := e.scope.Sync(ctx); err != nil {
		return nil, err
	}
	if err := checkPlaceholders(req.Edit, false); err != nil && !req.Edit.Remove {
		return nil, err
	}
	reports := map[string]*fleet.Edge{} // the edges' health, by public device key; it is read before the device registry is locked
	known, all := e.scope.Report().Edges, e.invited.Targets()
	for i := range known {
		reports[known[i].ID] = &known[i]
	}
	adds := !req.Edit.Remove && (mentions(req.Edit, "{name}") || req.Edit.Manage != nil && *req.Edit.Manage)
	tokens := e.newTokenChooser(adds, false, "", nil)
	behind := func(t devices.Target) bool {
		return t.Key != "" && reports[t.Key] != nil && reports[t.Key].Plan.HasNewer()
	}
	done, err := e.invited.Update(devices.Update{
		By: admin.CallerOf(ctx), Pattern: req.Pattern, Renew: req.Force, Behind: behind,
		UniqueToken:   !req.Edit.Remove && mentions(req.Edit, "{name}"),
		SpelledPrefix: req.Edit.Prefix != nil && !mentions(*req.Edit.Prefix, "{name}"),
		Edit: func(t devices.Target) (devices.Rights, error) {
			next, err := tokens.expand(t.Name, &t.Rights, func(word string) (devices.Rights, error) { return req.Edit.Apply(word, t.Rights) })
			if err != nil {
				return next, usage("%v; nothing is changed", err)
			}
			next.InheritExpect(t.Exports, t.Expect)
			next.SetExpect(req.Expect, targets(req.Edit.Entries.Exports, next.TokenOf(t.Name)))
			if err := CheckRights(&next); err != nil {
				return next, fmt.Errorf("%w; nothing is changed", err)
			}
			if next.Manage && !t.Manage {
				if err := e.checkDomain(next.TokenOf(t.Name)); err != nil {
					return next, fmt.Errorf("%w; nothing is changed", err)
				}
			}
			if err := checkRules(&t.Plan, &next.Plan, reports[t.Key]); err != nil && t.Key != "" && !req.Force {
				return next, err
			}
			for _, x := range devices.Ended(t.Exports, next.Exports) {
				if why := backlog(reports[t.Key], x); t.Key != "" && !req.Force && why != "" {
					return next, fmt.Errorf("the export %q would end or lose subjects, but %s; nothing is changed: wait, or add --force, and the hub may not get those messages", x, why)
				}
			}
			return next, ctx.Err()
		},
	})
	if err != nil {
		return nil, err
	}
	var results []SetResult
	var review []string
	filled := &filledStreams{e.scope, map[fleet.Stream]bool{}}
	prefixes := e.invited.PrefixUsers()
	for _, u := range done {
		changes := u.ChangesFrom(&u.Before)
		r := SetResult{Name: u.Name, Invitation: u.Key == "", Changed: u.Changed, Changes: changes, NameToken: tokens.chosen[u.Name]}
		for _, l := range req.Edit.Leftovers(&u.Before, &u.Rights) {
			note := fmt.Sprintf("it still gets %s; to end that: --remove --prefix '%s' --down '%s'", l.HubSubject(), l.Prefix, l.Down)
			if l.IsUp() {
				note = fmt.Sprintf("it still sends %s; to move that, give --up '%s' with the new --prefix", l.HubSubject(), l.Up)
			}
			r.Notes = append(r.Notes, note)
		}
		for _, name := range req.Edit.Unmatched(cmp.Or(r.NameToken, u.Name), u.Before) {
			r.Notes = append(r.Notes, fmt.Sprintf("not removed, because it has no such entry: %s", name))
		}
		if behind(u.Target) && !req.Force {
			r.Notes = append(r.Notes, noteBehind)
		}
		r.Notes = append(r.Notes, u.Warnings(&u.Before)...)
		if req.Edit.Prefix != nil && !req.Edit.Remove {
			r.Notes = append(r.Notes, prefixes.Shared(*req.Edit.Prefix, u.Name, &u.Rights)...)
		}
		r.Notes = append(r.Notes, abandoned(reports[u.Key], u.Plan.Imports)...)
		r.Notes = append(r.Notes, ruleNotes(&u, all, filled)...)
		r.Notes = append(r.Notes, e.targetWarnings(ctx, &u.Rights, u.Before.Exports)...)
		results = append(results, r)
		if u.Changed && !slices.Contains(review, u.Account) {
			review = append(review, u.Account)
		}
	}
	if len(review) == 0 && req.Edit.Remove {
		return nil, errors.New("nothing is removed: `hub edges show NAME` lists an edge's entries; the right to write a stream stays while an export needs it")
	}
	if len(review) > 0 {
		e.node.Log.Info("plans changed", "edges", req.Pattern, "count", len(done))
		e.Review(review...)
	}
	return results, nil
}

// abandoned returns a note for each import of edge e that has unprocessed messages, and that the
// edge's next plan lacks. e may be nil.
func abandoned(e *fleet.Edge, next []plan.Import) (notes []string) {
	if e == nil {
		return nil
	}
	for _, im := range e.Imports {
		if im.Pending > 0 && !slices.ContainsFunc(next, func(n plan.Import) bool { return n.Stream == im.Stream }) {
			notes = append(notes, fmt.Sprintf("unless its own file names the import %s, the edge deletes it with its consumers; messages still pending for them: %s", im.Stream, fleet.Number(im.Pending)))
		}
	}
	return notes
}

// backlog returns a text that says why edge e may still have unsent messages for export x, or "" if
// it has none. e may be nil.
func backlog(e *fleet.Edge, x plan.Export) string {
	if e == nil || !e.Online {
		return "the edge is not linked, so its backlog is unknown"
	}
	var waiting uint64
	reported := false
	for i := range e.Exports {
		if y := &e.Exports[i]; y.Target() == x.To {
			waiting, reported = waiting+y.Waiting, reported || !y.Inferred
		}
	}
	refused := e.Plan != nil && slices.ContainsFunc(e.Plan.Refused, func(r plan.Refusal) bool { return r.Entry == "export "+x.String() })
	switch {
	case waiting > 0:
		return fmt.Sprintf("%s of its messages still wait", fleet.Number(waiting))
	case refused && !reported:
	case !reported:
		return "the edge has not reported its backlog"
	case e.Budget.StopsLive():
		return "the edge's monthly budget is used up and delays its reports, so its backlog is unknown"
	}
	return ""
}
