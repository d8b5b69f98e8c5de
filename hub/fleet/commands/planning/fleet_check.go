package planning

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"petiole/hub/fleet/change"
	"petiole/hub/fleet/fleetfile"
	"petiole/hub/fleet/registry"
	"petiole/hub/fleet/tracker"
	"petiole/internal/base/health"
	"petiole/node"
)

// FileCheck has the remarks on a fleet file without mistakes.
type FileCheck struct {
	Warnings     []string         `json:"warnings,omitempty"`
	RiskyChanges []change.Summary `json:"harms"`
}

// CheckFile finds the mistakes that a file shows by itself. It applies the file to an empty hub that has invited
// the edges which the file names. braced allows other words in braces than placeholders.
func CheckFile(ctx context.Context, file fleetfile.File, braced bool) (result FileCheck, _ error) {
	reg, err := registry.Open(emptyHub{})
	if err != nil {
		return result, err
	}
	c := &fleetChange{req: &FleetRequest{File: file}, groupOf: registry.GroupFinder(file.Groups, nil)}
	c.Planner = &Planner{Registry: reg, Engine: emptyHub{}, Streams: emptyHub{}}
	mistakes := c.checkGroups(braced, c.checkUsable)
	if err := checkHours(file.Hours); err != nil {
		mistakes = append(mistakes, err)
	}
	if len(mistakes) == 0 {
		result, mistakes = c.applyToNamed(ctx)
	}
	return result, node.Exit(node.ExitConfig, errors.Join(mistakes...))
}

// checkUsable returns the error that any edge of the group, or of one of its patterns, would get.
func (c *fleetChange) checkUsable(g *registry.Group, sample *registry.Rights) error {
	for _, edge := range g.Edges {
		if !strings.Contains(edge, "*") {
			if err := registry.CheckName(edge); err != nil {
				return err
			}
		} else if !strings.HasSuffix(edge, "*") && registry.NumberOf(edge) == "" && mentions(g.Rights, "{n}") {
			return errors.New("the group has {n}, but no name that matches " + edge + " ends with a number; use {name}")
		}
	}
	return c.checkImportDeliveries(sample)
}

// applyToNamed invites the edges that the file names, and tries the file on them. It reports one mistake for each group.
func (c *fleetChange) applyToNamed(ctx context.Context) (result FileCheck, mistakes []error) {
	var requests []registry.Request
	for i := range c.req.Groups {
		g := &c.req.Groups[i]
		for _, edge := range slices.Compact(slices.Sorted(slices.Values(g.Edges))) {
			if !strings.Contains(edge, "*") && c.groupOf(edge) == i {
				requests = append(requests, registry.Request{Name: edge, Account: g.Account, Valid: time.Hour})
			}
		}
	}
	if _, err := c.Registry.Invite(requests...); err != nil {
		return result, []error{err}
	}
	result.Warnings, mistakes = c.shadowWarnings(), make([]error, len(c.req.Groups))
	edit := c.editor(ctx)
	err := c.Registry.Apply(c.req.Groups, registry.Update{
		Secrets:  assumeSecrets(&c.req.File),
		TakeWeak: true, // the real hub may have it
		Edit: func(t registry.Target) (registry.Rights, error) {
			next, err := edit(t)
			if i := c.groupOf(t.Name); err != nil {
				next, mistakes[i] = t.Rights, cmp.Or(mistakes[i], err)
			}
			return next, nil
		},
		Review: func(p *registry.Proposal) ([]registry.RiskyChange, error) {
			c.effects = change.Consequences(p, change.Facts{})
			return nil, errWithheld
		},
	})
	result.RiskyChanges = change.Warnings(slices.DeleteFunc(c.riskyChanges(), func(h registry.RiskyChange) bool { return h.Code != health.SubjectsShared }))
	return result, append(mistakes, withheldIsDone(err))
}

// emptyHub is the store, the [Engine] and the [Streams] of a hub that has every account, and nothing else.
type emptyHub struct{}

func (emptyHub) Load(func(registry.Entry)) error                     { return nil }
func (emptyHub) Save([]registry.Entry) error                         { return nil }
func (emptyHub) Domain() string                                      { return "" }
func (emptyHub) Serves(string) bool                                  { return true }
func (emptyHub) Outline(_, _ string) (tracker.Outline, bool)         { return tracker.Outline{}, false }
func (emptyHub) TargetWarning(_ context.Context, _, _ string) string { return "" }
