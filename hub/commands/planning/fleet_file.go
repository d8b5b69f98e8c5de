package planning

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"petiole/hub/change"
	"petiole/hub/commands"
	"petiole/hub/devices"
	"petiole/hub/fleetfile"
	"petiole/internal/access/accounts"
	"petiole/internal/app"
	"petiole/internal/fleet/plan"
	"petiole/internal/ops/admin"
)

// The admin commands of `hub fleet`, with their request and response.
const (
	FleetShowCommand       = "fleet-show"           // nothing; [FleetView]
	FleetDiffCommand       = admin.FleetDiffCommand // [FleetRequest]; [FleetResult]
	FleetApplyCommand      = "fleet-apply"          // likewise
	FleetUndoCommand       = "fleet-undo"           // likewise, without a file
	FleetUndoDryRunCommand = "fleet-undo-dry-run"   // likewise
)

// FleetView has the groups that give each edge what it has.
type FleetView struct {
	Groups   []devices.Group `json:"groups"`
	Unstored int             `json:"unstored"` // how many of the first groups are not stored
}

// FleetRequest applies a fleet file, or undoes a change.
type FleetRequest struct {
	fleetfile.File
	Intent
	Force     bool `json:"force,omitempty"`     // accepts [change.Effect.Risk]
	Overwrite bool `json:"overwrite,omitempty"` // erases the edges' differences from their groups
	// Step is the change that an undo must concern, or nil for the latest.
	Step *devices.Step `json:"step,omitempty"`
}

// Command returns the name under which r goes to one of the commands above.
func (r *FleetRequest) Command(name string) string {
	return versioned(name, devices.GroupsNeed(r.Groups))
}

// FleetResult says what a [FleetRequest] does, or would do.
type FleetResult struct {
	Done      bool             `json:"done"`             // false for a diff, and if Refusals or Harms have stopped it
	Undoes    *devices.Step    `json:"undoes,omitempty"` // set for an undo
	Changes   []change.Summary `json:"changes"`
	Regroups  bool             `json:"groups_change"`
	Unchanged int              `json:"unchanged"`
	Unmatched []string         `json:"unmatched"` // the edges that no group matches
	Skipped   []change.Summary `json:"skipped"`   // the edges that are too old for their group
	Notes     []change.Summary `json:"notes"`
	Warnings  []string         `json:"warnings,omitempty"` // about the file
	Harms     []change.Summary `json:"harms"`
	Refusals  []change.Summary `json:"refusals"`
}

func (p *Planner) fleetCommand(ctx context.Context, name string, request []byte) (any, error) {
	req := &FleetRequest{}
	if err := cmp.Or(commands.Decode(request, req), p.Scope.Sync(ctx)); err != nil {
		return nil, err
	}
	if name == FleetShowCommand {
		groups, own := change.Groups(p.Registry.Fleet())
		return FleetView{append([]devices.Group{}, groups...), own}, nil
	}
	req.DryRun = name != FleetApplyCommand && name != FleetUndoCommand
	c := &fleetChange{req: req, review: review{Planner: p, reports: change.ReportsByKey(p.Scope.Report().Edges), Intent: req.Intent}}
	update := devices.Update{By: admin.CallerOf(ctx), Behind: c.behind, Review: c.judge(c.decide)}
	var err error
	if name == FleetUndoCommand || name == FleetUndoDryRunCommand {
		err = p.Registry.Undo(update)
	} else {
		err = c.apply(ctx, update)
	}
	if err := withheldIsDone(err); err != nil {
		return nil, err
	}
	result := c.result(ctx)
	if result.Done = err == nil; result.Done {
		c.announce(name)
	}
	return result, nil
}

// fleetChange carries out one [FleetRequest].
type fleetChange struct {
	review
	req      *FleetRequest
	groupOf  func(name string) int // in the file; nil for an undo
	skipped  map[string]error      // by name
	refusals []change.Summary
}

func about(u *devices.Updated, lines ...string) change.Summary {
	return change.Summary{Edges: []string{u.Name}, Lines: lines}
}

// maxPatterns limits the patterns of a file, because each is tried on each edge.
const maxPatterns = 1000

// checkFile checks each group by itself, also one that matches no edge yet.
func (c *fleetChange) checkFile(all []devices.Target) error {
	patterns, braced, inUse := 0, false, map[string]bool{}
	for i := range all {
		braced, inUse[all[i].Account] = braced || checkPlaceholders(all[i].Rights, false) != nil, true
	}
	for i := range c.req.Groups {
		g := &c.req.Groups[i]
		for _, edge := range g.Edges {
			patterns += min(strings.Count(edge, "*"), 1)
		}
		sample, err := g.Expand("edge1")
		if err = cmp.Or(err, CheckRights(&sample)); err == nil && !inUse[g.Account] {
			err = c.checkAccount(g.Account)
		}
		if err == nil { // an old invitation may have other words in braces
			err = checkPlaceholders(g.Rights, braced)
		}
		if patterns > maxPatterns {
			err = fmt.Errorf("the file has more than %d patterns with *: use wider ones, or names", maxPatterns)
		}
		if err != nil {
			return c.mistake(i, err)
		}
	}
	return nil
}

func (c *fleetChange) mistake(group int, err error) error {
	return app.Exit(app.ExitConfig, fmt.Errorf("%s: %w; nothing is changed", c.req.Position(group), err))
}

func (c *fleetChange) apply(ctx context.Context, u devices.Update) error {
	all := c.Registry.Targets()
	if err := c.checkFile(all); err != nil {
		return err
	}
	c.groupOf, c.skipped = devices.GroupFinder(c.req.Groups, all), map[string]error{}
	tokens := c.newTokenChooser(false, false, "", nil)
	fits := map[string]bool{}
	u.Edit = func(t devices.Target) (devices.Rights, error) {
		i := c.groupOf(t.Name)
		if i < 0 || t.Key == "" && fits[t.Name] { // a replacement follows only a change of its device
			return t.Rights, nil
		}
		g := &c.req.Groups[i]
		if fits[t.Name] = g.Fits(&t); fits[t.Name] {
			return t.Rights, nil
		}
		next, err := c.rightsFrom(g, &t, tokens)
		if err != nil {
			return next, c.mistake(i, err)
		}
		if err := change.CheckVersion(&plan.Plan{}, &next.Plan, c.reports[t.Key]); err != nil {
			c.skipped[t.Name], next = err, t.Rights
		}
		return next, ctx.Err()
	}
	return c.Registry.Apply(c.req.Groups, u)
}

// rightsFrom returns the rights that a group gives a target.
func (c *fleetChange) rightsFrom(g *devices.Group, t *devices.Target, tokens *tokenChooser) (devices.Rights, error) {
	if g.Account != t.Account {
		return t.Rights, fmt.Errorf("a file cannot change an edge's account: give it a group with `account: %q`, or move it with `hub edges replace --account`", cmp.Or(t.Account, accounts.Global))
	}
	next, err := tokens.forGroup(g, t.Verbatim()).expand(t.Name, &t.Rights, func(word string) (devices.Rights, error) { return g.For(t, word) })
	if err != nil {
		return next, err
	}
	return next, c.checkNext(t, &next)
}

// decide withholds a change that needs a flag.
func (c *fleetChange) decide() error {
	if c.req.Step != nil && c.Undoes != nil && !c.req.Step.Time.Equal(c.Undoes.Time) {
		return fmt.Errorf("the last change is now the %v, so nothing is undone: repeat the command", c.Undoes)
	}
	c.refusals = nil
	storedGroupOf := devices.GroupFinder(c.Groups, c.Targets)
	for i := range c.Updates {
		u, e := &c.Updates[i], &c.effects[i]
		if c.Undoes == nil {
			e.Risk = cmp.Or(e.Risk, e.Omission)
		}
		switch {
		case !u.Changed:
			continue
		case e.Unable != nil:
			c.refusals = append(c.refusals, about(u, e.Unable.Error()))
		case e.Risk != nil && !c.req.Force:
			c.refusals = append(c.refusals, about(u, e.Risk.Error()))
		}
		if k := storedGroupOf(u.Name); c.Undoes == nil && !c.req.Overwrite && k >= 0 && !c.Lags(u) && change.ErasesDifference(u, &c.Groups[k]) {
			c.refusals = append(c.refusals, about(u, "it differs from its group, and the file would erase that: take its plan from `hub fleet show`, or add --overwrite"))
		}
	}
	if len(c.refusals) > 0 || len(c.harms()) > 0 && !c.Yes {
		return errWithheld
	}
	return nil
}

func (c *fleetChange) result(ctx context.Context) *FleetResult {
	r := &FleetResult{Undoes: c.Undoes, Unmatched: []string{}, Harms: change.Warnings(c.harms()), Refusals: change.Summarise(c.refusals)}
	var changes, skipped, notes []change.Summary
	targetNotes := c.targetNotes(ctx)
	for i := range c.Updates {
		u := &c.Updates[i]
		switch {
		case u.Changed:
			changes = append(changes, about(u, u.ChangesFrom(&u.Before)...))
			for _, note := range append(targetNotes(&u.Rights, &u.Before), c.effects[i].Notes...) {
				notes = append(notes, about(u, note))
			}
		case c.skipped[u.Name] != nil:
			skipped = append(skipped, about(u, c.skipped[u.Name].Error()))
		case c.groupOf != nil && c.groupOf(u.Name) < 0:
			r.Unmatched = append(r.Unmatched, u.Name)
		case i == 0 || c.Updates[i-1].Name != u.Name:
			r.Unchanged++
		}
		for _, note := range c.effects[i].Clashes {
			notes = append(notes, about(u, note))
		}
		if c.behind(u.Target) {
			notes = append(notes, about(u, noteBehind))
		}
	}
	r.Changes, r.Skipped, r.Notes, r.Unmatched = change.Summarise(changes), change.Summarise(skipped), change.Summarise(notes), slices.Compact(r.Unmatched)
	if c.groupOf != nil {
		r.Regroups, r.Warnings = c.regroups(len(changes) > 0), c.idleNames()
	}
	return r
}

// regroups reports whether the file has other groups than the hub. For a diff, those that `show` prints count as the hub's.
func (c *fleetChange) regroups(plansChange bool) bool {
	if devices.SameGroups(c.req.Groups, c.Groups) {
		return false
	}
	if plansChange || !c.DryRun {
		return true
	}
	shown, _ := change.Groups(c.Groups, c.Targets)
	return !devices.SameGroups(c.req.Groups, shown)
}

// idleNames warns of the file's names and groups that give no edge its plan. They may be mistyped, or follow "*".
func (c *fleetChange) idleNames() (warnings []string) {
	served, used := map[string]int{}, map[int]bool{}
	for i := range c.Targets {
		k := c.groupOf(c.Targets[i].Name)
		served[c.Targets[i].Name], used[k] = k, true
	}
	for i := range c.req.Groups {
		idle := slices.DeleteFunc(slices.Clone(c.req.Groups[i].Edges), func(edge string) bool {
			k, known := served[edge]
			return known && k == i || edge == "*" || used[i] && strings.Contains(edge, "*")
		})
		if len(idle) > 0 {
			warnings = append(warnings, fmt.Sprintf("%s: not invited yet, or taken by an earlier group: %s", c.req.Position(i), change.Names(idle)))
		}
	}
	return warnings
}
