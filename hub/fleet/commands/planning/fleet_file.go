package planning

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"petiole/hub/fleet/change"
	"petiole/hub/fleet/commands"
	"petiole/hub/fleet/fleetfile"
	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/hours"
	"petiole/internal/fleet/logins"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/accounts"
	"petiole/node"
	"petiole/node/ops/admin"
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
	Groups   []registry.Group `json:"groups"`
	Unstored int              `json:"unstored"` // how many of the first groups are not stored
	Hours    []hours.Entry    `json:"hours,omitempty"`
}

// FleetRequest applies a fleet file, or undoes a change.
type FleetRequest struct {
	fleetfile.File
	Intent
	Force     bool `json:"force,omitempty"`     // accepts [change.Effect.Risk]
	Overwrite bool `json:"overwrite,omitempty"` // erases the edges' differences from their groups
	// SkipUnready leaves out the edges with a [change.Effect.Unready], even with Force.
	SkipUnready bool `json:"skip_unready,omitempty"`
	// Step is the change that an undo must concern, or nil for the latest.
	Step *registry.Step `json:"step,omitempty"`
}

// FleetResult says what a [FleetRequest] does, or would do.
type FleetResult struct {
	Done         bool             `json:"done"`             // false for a diff, and if Refusals or RiskyChanges have stopped it
	Undoes       *registry.Step   `json:"undoes,omitempty"` // set for an undo
	Changes      []change.Summary `json:"changes"`
	Regroups     bool             `json:"groups_change"`
	Unchanged    int              `json:"unchanged"`
	Unmatched    []string         `json:"unmatched"` // the edges that no group matches
	Skipped      []change.Summary `json:"skipped"`   // the edges that are too old for their group, or not ready
	Notes        []change.Summary `json:"notes"`
	Warnings     []string         `json:"warnings,omitempty"` // about the file
	RiskyChanges []change.Summary `json:"harms"`
	Refusals     []change.Summary `json:"refusals"`
	Needs        []string         `json:"needs"` // the flags that the request lacks

	Hours  []change.Summary `json:"hours_changes,omitempty"`
	Advice []string         `json:"advice,omitempty"` // on new password hashes
	// ClosesFrom is from when changed hours close time. It is zero if they close none, and unless the change is done.
	ClosesFrom time.Time `json:"closes_from,omitzero"`
	// Calendars has what each changed entry of `hours` results in, with the entry's names and patterns. Only a dry run has it.
	Calendars []change.Summary `json:"calendars,omitempty"`
}

// The values of [FleetResult.Needs].
const (
	NeedsYes       = "--yes"
	NeedsOverwrite = "--overwrite"
	NeedsSkip      = "--skip-unready" // --force would do too
	NeedsForce     = "--force"
)

func (p *Planner) fleetCommand(ctx context.Context, name string, request []byte) (any, error) {
	req := &FleetRequest{}
	if err := cmp.Or(commands.Decode(request, req), p.Scope.Sync(ctx)); err != nil {
		return nil, err
	}
	if name == FleetShowCommand {
		groups, own := change.Groups(p.Registry.Fleet())
		return FleetView{append([]registry.Group{}, groups...), own, p.Registry.Hours()}, nil
	}
	req.DryRun = name != FleetApplyCommand && name != FleetUndoCommand
	c := &fleetChange{req: req, review: p.newReview(req.Intent), skipped: map[string]string{}}
	update := registry.Update{
		By:       admin.CallerOf(ctx),
		Behind:   c.behind,
		Disputed: c.disputed,
		Running:  c.running,
		Skip:     c.skip,
		Review:   c.judge(func() error { return c.decide(ctx) }),
	}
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
	result.Done = err == nil
	if result.Done {
		result.ClosesFrom = closesFrom(c.Proposal, result.Hours)
		c.announce(name)
	}
	return result, nil
}

// fleetChange carries out one [FleetRequest].
type fleetChange struct {
	review
	req      *FleetRequest
	groupOf  func(name string) int // in the file; nil for an undo
	skipped  map[string]string     // the reasons, by name
	needs    map[string]bool
	refusals []change.Summary
}

func about(u *registry.Updated, lines ...string) change.Summary {
	return change.Summary{Edges: []string{u.Name}, Lines: lines}
}

// maxPatterns limits the patterns of a file, because each is tried on each edge.
const maxPatterns = 1000

// checkGroups checks each group by itself, also one that matches no edge yet. braced allows other words in braces
// than placeholders, as an old invitation may have. more is a further check.
func (c *fleetChange) checkGroups(braced bool, more func(g *registry.Group, sample *registry.Rights) error) (mistakes []error) {
	patterns := 0
	for i := range c.req.Groups {
		g := &c.req.Groups[i]
		for _, edge := range g.Edges {
			patterns += min(strings.Count(edge, "*"), 1)
		}
		if patterns > maxPatterns {
			return append(mistakes, c.mistake(i, fmt.Errorf("the file has more than %d patterns with *: use wider ones, or names", maxPatterns)))
		}
		sample, err := g.Expand("edge1")
		if err = cmp.Or(err, CheckRights(&sample), checkPlaceholders(g.Rights, braced), more(g, &sample)); err != nil {
			mistakes = append(mistakes, c.mistake(i, err))
		}
	}
	return mistakes
}

func (c *fleetChange) mistake(group int, err error) error {
	return node.Exit(node.ExitConfig, fmt.Errorf("%s: %w; nothing is changed", c.req.Position(group), err))
}

func (c *fleetChange) apply(ctx context.Context, u registry.Update) error {
	if err := checkHours(c.req.Hours); err != nil {
		return err
	}
	all := c.Registry.Targets()
	braced, accountErrors := false, map[string]error{}
	for i := range all {
		braced, accountErrors[all[i].Account] = braced || checkPlaceholders(all[i].Rights, false) != nil, nil
	}
	mistakes := c.checkGroups(braced, func(g *registry.Group, _ *registry.Rights) error {
		if _, known := accountErrors[g.Account]; !known {
			accountErrors[g.Account] = c.checkAccount(g.Account)
		}
		return accountErrors[g.Account]
	})
	if len(mistakes) > 0 {
		return mistakes[0]
	}
	c.groupOf, u.Edit, u.Secrets = registry.GroupFinder(c.req.Groups, all), c.editor(ctx), c.req.Secrets
	u.Hours, u.TakeWeak = c.req.Hours, c.req.Force
	err := c.Registry.Apply(c.req.Groups, u)
	if _, isMistake := errors.AsType[registry.SecretError](err); isMistake {
		return node.Exit(node.ExitConfig, fmt.Errorf("%w; nothing is changed", err))
	}
	return err
}

// editor returns the [registry.Update.Edit] for the file.
func (c *fleetChange) editor(ctx context.Context) func(registry.Target) (registry.Rights, error) {
	tokens := c.newTokenChooser(false, false, "", nil)
	fits := map[string]bool{}
	return func(t registry.Target) (registry.Rights, error) {
		admin.Progress(ctx)
		i := c.groupOf(t.Name)
		if i < 0 || t.Key == "" && fits[t.Name] { // a replacement follows only a change of its device
			return t.Rights, nil
		}
		g := &c.req.Groups[i]
		fits[t.Name] = g.Fits(&t)
		if fits[t.Name] {
			if t.Linger != "" { // an older computer may have joined with it
				return c.forVersion(&t, t.Rights), nil
			}
			return t.Rights, nil
		}
		next, err := c.rightsFrom(g, &t, tokens)
		if err != nil {
			return next, c.mistake(i, err)
		}
		return c.forVersion(&t, next), ctx.Err()
	}
}

// forVersion returns next, unless the edge is too old for it.
func (c *fleetChange) forVersion(t *registry.Target, next registry.Rights) registry.Rights {
	if err := change.CheckVersion(&plan.Plan{}, &next.Plan, c.reports[t.Key]); err != nil {
		c.skipped[t.Name] = err.Error()
		return t.Rights
	}
	return next
}

// skip is [registry.Update.Skip].
func (c *fleetChange) skip(t registry.Target, next *registry.Rights, secrets logins.Secrets) bool {
	if !c.req.SkipUnready || t.Key == "" {
		return false
	}
	unready := change.CheckReady(&t.Plan, &next.Plan, c.reports[t.Key], c.running[t.Key], secrets)
	if unready != nil {
		c.skipped[t.Name] = unready.Cause + "; it keeps its plan: repeat the command, with the same flags, once " + unready.Until
	}
	return unready != nil
}

// rightsFrom returns the rights that a group gives a target.
func (c *fleetChange) rightsFrom(g *registry.Group, t *registry.Target, tokens *tokenChooser) (registry.Rights, error) {
	if g.Account != t.Account {
		return t.Rights, fmt.Errorf("a file cannot change an edge's account: give it a group with `account: %q`, or move it with `hub edges replace --account`", cmp.Or(t.Account, accounts.Global))
	}
	next, err := tokens.forGroup(g, t.Verbatim()).expand(t.Name, &t.Rights, func(word string) (registry.Rights, error) { return g.For(t, word) })
	if err != nil {
		return next, err
	}
	return next, c.checkNext(t, &next)
}

// decide withholds a change that needs a flag.
func (c *fleetChange) decide(ctx context.Context) error {
	if c.req.Step != nil && c.Undoes != nil && !c.req.Step.Time.Equal(c.Undoes.Time) {
		return fmt.Errorf("the last change is now the %v, so nothing is undone: repeat the command", c.Undoes)
	}
	if err := c.noteObjections(ctx); err != nil {
		return err
	}
	c.refusals, c.needs = nil, map[string]bool{}
	storedGroupOf := registry.GroupFinder(c.Groups, c.Targets)
	for i := range c.Updates {
		u, e := &c.Updates[i], &c.effects[i]
		// A cluster's import may have taken over a mirror, which an undo does not bring back.
		if report := c.reports[u.Key]; c.Undoes == nil || report != nil && report.Clustered {
			e.Risk = cmp.Or(e.Risk, e.Omission)
		}
		switch {
		case !u.Changed:
			continue
		case e.Unable != nil:
			c.refusals = append(c.refusals, about(u, e.Unable.Error()))
		case !c.req.Force:
			c.refuseRisks(u, e)
		}
		if k := storedGroupOf(u.Name); c.Undoes == nil && !c.req.Overwrite && k >= 0 && !c.Lags(u) && change.ErasesDifference(u, &c.Groups[k]) {
			c.refuse(u, NeedsOverwrite, "it differs from its group, and the file would erase that: take its plan from `hub fleet show`, or add --overwrite")
		}
	}
	if len(c.warnings()) > 0 && !c.Yes {
		c.needs[NeedsYes] = true
	}
	withheld := len(c.refusals)+len(c.needs) > 0
	if err := c.Guard.Prepare(ctx, c.Proposal, !withheld && !c.DryRun); err != nil {
		return err
	}
	if withheld {
		return errWithheld
	}
	return nil
}

// refuseRisks names both kinds of risk, because --force for one would accept the other too.
func (c *fleetChange) refuseRisks(u *registry.Updated, e *change.Effect) {
	if e.Unready != nil {
		c.refuse(u, NeedsSkip, e.Unready.Cause+"; nothing is changed: wait, or add --skip-unready to change only the other edges, or add --force, and "+e.Unready.Loss)
	}
	if e.Risk != nil {
		c.refuse(u, NeedsForce, e.Risk.Error())
	}
	if err := change.CheckUnrestricted(u); err != nil {
		c.refuse(u, NeedsForce, err.Error())
	}
}

func (c *fleetChange) refuse(u *registry.Updated, flag, reason string) {
	c.refusals, c.needs[flag] = append(c.refusals, about(u, reason)), true
}

func (c *fleetChange) result(ctx context.Context) *FleetResult {
	r := &FleetResult{Undoes: c.Undoes, Unmatched: []string{}, RiskyChanges: c.warnings(), Refusals: change.Summarise(c.refusals)}
	r.Needs = append([]string{}, slices.Sorted(maps.Keys(c.needs))...)
	r.Hours = hoursChanges(c.Proposal)
	var changes, skipped []change.Summary
	notes := c.hoursNotes(r.Hours)
	targetNotes := c.targetNotes(ctx)
	for i := range c.Updates {
		u := &c.Updates[i]
		if reason := c.skipped[u.Name]; reason != "" && (u.Key != "" || !u.Changed) { // a spare's invitation has the same name
			skipped = append(skipped, about(u, reason))
		}
		switch {
		case u.Changed:
			changes = append(changes, about(u, u.Changes()...))
			for _, note := range append(targetNotes(&u.Rights, &u.Before), c.effects[i].Notes...) {
				notes = append(notes, about(u, note))
			}
		case c.skipped[u.Name] != "":
		case c.groupOf != nil && c.groupOf(u.Name) < 0:
			r.Unmatched = append(r.Unmatched, u.Name)
		case i == 0 || c.Updates[i-1].Name != u.Name:
			r.Unchanged++
		}
		for _, note := range c.effects[i].Clashes {
			notes = append(notes, about(u, note))
		}
		if c.behind(u.Target) {
			notes = append(notes, about(u, c.behindNote(u)))
		}
	}
	r.Changes, r.Skipped, r.Notes, r.Unmatched = change.Summarise(changes), change.Summarise(skipped), change.Summarise(notes), slices.Compact(r.Unmatched)
	if c.groupOf != nil {
		r.Regroups = c.regroups(len(changes) > 0)
		r.Warnings = slices.Concat(c.shadowWarnings(), c.idleWarnings(), hoursWarnings(c.Proposal), lingerWarnings(c.Proposal))
	}
	if c.DryRun {
		r.Calendars = changedCalendars(c.Proposal)
	}
	if r.Regroups || len(changes) > 0 {
		r.Advice = adviceOnSecrets(c.Proposal)
	}
	return r
}

// regroups reports whether the file has other groups or hours than the hub. For a diff, those that `show` prints count as the hub's.
func (c *fleetChange) regroups(plansChange bool) bool {
	if !registry.SameHours(c.Hours, c.NextHours) {
		return true
	}
	if registry.SameGroups(c.req.Groups, c.Groups) {
		return false
	}
	if plansChange || !c.DryRun {
		return true
	}
	shown, _ := change.Groups(c.Groups, c.Targets)
	return !registry.SameGroups(c.req.Groups, shown)
}
