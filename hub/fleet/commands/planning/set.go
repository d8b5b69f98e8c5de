package planning

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"petiole/hub/fleet/commands"
	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
	"petiole/node/ops/admin"
)

// SetRequest changes the plan and the rights of invited edges.
type SetRequest struct {
	Pattern string        `json:"pattern"`
	Edit    registry.Edit `json:"edit"`
	Force   bool          `json:"force,omitempty"`
	Expect  *plan.Expect  `json:"expect,omitempty"` // for the exports in Edit, or without any for the edge
	Intent
}

// Intent is how the operator means a change of plans.
type Intent struct {
	Yes    bool `json:"yes,omitempty"` // its risky changes are meant
	DryRun bool `json:"-"`             // it selects another command
}

// Command returns the name of the admin command that takes r, and returns a list of [SetResult].
func (r *SetRequest) Command() string {
	if r.DryRun {
		return setDryRunCommand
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

	RiskyChanges []registry.RiskyChange `json:"harms,omitempty"`
}

// set changes the plan and the rights of all edges and invitations that match the request. If one
// change fails, it changes none.
func (p *Planner) set(ctx context.Context, req *SetRequest) ([]SetResult, error) {
	if err := p.Scope.Sync(ctx); err != nil {
		return nil, err
	}
	if err := checkPlaceholders(req.Edit, false); err != nil && !req.Edit.Remove {
		return nil, err
	}
	r := new(p.newReview(req.Intent))
	r.given = req.Edit.Prefixed()
	adds := !req.Edit.Remove && (mentions(req.Edit, "{name}") || req.Edit.Manage != nil && *req.Edit.Manage)
	tokens := p.newTokenChooser(adds, false, "", nil)
	_, err := p.Registry.Update(registry.Update{
		By: admin.CallerOf(ctx), Pattern: req.Pattern, Renew: req.Force, Behind: r.behind,
		UniqueToken:   !req.Edit.Remove && mentions(req.Edit, "{name}"),
		SpelledPrefix: req.Edit.Prefix != nil && !mentions([]any{req.Edit.Prefix, req.Edit.PerLive}, "{name}"),
		Edit: func(t registry.Target) (registry.Rights, error) {
			next, err := tokens.expand(t.Name, &t.Rights, func(word string) (registry.Rights, error) { return req.Edit.Apply(word, t.Rights) })
			if err != nil {
				return next, commands.Usage("%v; nothing is changed", err)
			}
			next.InheritExpect(t.Exports, t.Expect)
			req.Edit.SetExpect(&next, req.Expect, targets(req.Edit.Entries.Exports, next.TokenOf(t.Name)))
			if err := req.Edit.CheckInside(next.TokenOf(t.Name), &t.Rights, &next); err != nil {
				return next, commands.Usage("%v; nothing is changed", err)
			}
			if err := p.checkNext(&t, &next); err != nil {
				return next, fmt.Errorf("%w; nothing is changed", err)
			}
			return next, ctx.Err()
		},
		Review: r.judge(func() error { return req.decide(r) }),
	})
	if err := withheldIsDone(err); err != nil {
		return nil, err
	}
	r.announce(req.Pattern)
	return req.results(ctx, r, tokens.chosen), nil
}

// decide returns the first reason to refuse the request.
func (r *SetRequest) decide(v *review) error {
	for i := range v.effects {
		switch e, name := &v.effects[i], v.Updates[i].Name; {
		case e.Unable != nil:
			return fmt.Errorf("edge %q: %w; nothing is changed", name, e.Unable)
		case e.Risk != nil && !r.Force:
			return fmt.Errorf("edge %q: %w", name, e.Risk)
		case e.Unready != nil && !r.Force:
			return fmt.Errorf("edge %q: %s; nothing is changed: wait, or add --force, and %s", name, e.Unready.Cause, e.Unready.Loss)
		case r.Force && !r.Yes && v.lostPassword(&v.Updates[i]) != "":
			return fmt.Errorf("edge %q has a newer plan, as after a restore of the hub, whose %s; nothing is changed: %s, or add --yes, and those clients are locked out",
				name, v.lostPassword(&v.Updates[i]), applyNewest)
		case r.Edit.Remove: // it ends only what it names
			e.RiskyChanges = slices.DeleteFunc(e.RiskyChanges, func(h registry.RiskyChange) bool { return h.Code == health.ExportEnded })
		}
	}
	if r.Edit.Remove && !slices.ContainsFunc(v.Updates, func(u registry.Updated) bool { return u.Changed }) {
		return errors.New("nothing is removed: `hub edges show NAME` lists an edge's entries; the right to write a stream stays while an export needs it")
	}
	return v.refuseRiskyChanges()
}

// results describes each update. tokens has what {name} stands for, where that is not the name.
func (r *SetRequest) results(ctx context.Context, v *review, tokens map[string]string) (results []SetResult) {
	groupNotes, targetNotes := v.groupNotes(), v.targetNotes(ctx)
	for i := range v.Updates {
		u, e := &v.Updates[i], &v.effects[i]
		notes := r.editNotes(u, cmp.Or(tokens[u.Name], u.Name))
		if v.behind(u.Target) && !r.Force {
			notes = append(notes, v.behindNote(u))
		}
		notes = slices.Concat(notes, e.Clashes, e.Renaming, e.Notes, targetNotes(&u.Rights, &u.Before), groupNotes(u))
		results = append(results, SetResult{
			Name: u.Name, Invitation: u.Key == "", Changed: u.Changed, Changes: u.ChangesFrom(&u.Before), NameToken: tokens[u.Name],
			Notes: notes, RiskyChanges: e.RiskyChanges,
		})
	}
	return results
}

// editNotes names the entries that the edit may have missed. word is what {name} stands for.
func (r *SetRequest) editNotes(u *registry.Updated, word string) (notes []string) {
	for _, l := range r.Edit.Leftovers(&u.Before, &u.Rights) {
		note := fmt.Sprintf("it still gets %s; to end that: --remove --prefix '%s' --down '%s'", l.HubSubject(), l.Prefix, l.Down)
		if l.IsUp() {
			note = fmt.Sprintf("it still sends %s; to move that, give --up '%s' with the new --prefix", l.HubSubject(), l.Up)
		}
		notes = append(notes, note)
	}
	for _, name := range r.Edit.Unmatched(word, u.Before) {
		notes = append(notes, fmt.Sprintf("not removed, because it has no such entry: %s", name))
	}
	for _, x := range u.Exports {
		for _, s := range x.Except {
			takes := func(y plan.Export) bool { return slices.Contains(y.Subjects, s) }
			if slices.ContainsFunc(u.Before.Exports, takes) && !slices.ContainsFunc(u.Exports, takes) {
				notes = append(notes, fmt.Sprintf("%q still leaves out %s; to end that: --inside --export '%[2]s=%s'", x, s, x.To))
			}
		}
	}
	return notes
}
