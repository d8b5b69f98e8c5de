package registry

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"petiole/internal/fleet/plan"
	"petiole/node/ops/admin"
)

// Limits of the steps that can be undone. Older ones give way.
const (
	maxUndoBytes = 2 << 20
	maxUndoSteps = 100
)

// Step names a `set` or an `apply`.
type Step struct {
	Time    time.Time    `json:"time"`
	By      admin.Caller `json:"by,omitzero"`
	Command string       `json:"command"`
	Pattern string       `json:"pattern,omitempty"`
}

func (s *Step) String() string {
	if s.Pattern == "" {
		return fmt.Sprintf("`%s` of %s", s.Command, day(s.Time))
	}
	return fmt.Sprintf("`%s` for %q of %s", s.Command, s.Pattern, day(s.Time))
}

// savedStep has what a step has overwritten.
type savedStep struct {
	Step
	Edges    map[string][]formerRights `json:"edges,omitempty"`  // by name, which a device shares with its replacement
	Groups   *storedGroups             `json:"groups,omitempty"` // nil if the step has kept them
	TooLarge bool                      `json:"too_large,omitempty"`
}

type formerRights struct {
	Key    string `json:"edge_id,omitempty"`
	Before Rights `json:"before"`
	After  string `json:"after"` // a digest
}

// digest identifies the rights, whenever they were set.
func (r Rights) digest() string {
	r.Changed = time.Time{}
	return plan.HashOf(entry("", &r).Value)
}

// saveStep returns the changes that make a proposal the next step to undo.
func (s *state) saveStep(p *Proposal, e Event, regrouped bool) []Entry {
	step := savedStep{Step: Step{p.Time, e.By, e.Command, e.Pattern}, Edges: map[string][]formerRights{}}
	if regrouped {
		step.Groups = new(s.fleet.applied())
	}
	matters := regrouped // a plan that is only sent again leaves nothing to undo
	for i := range p.Updates {
		u := &p.Updates[i]
		if _, changed := e.ByEdge[u.Name]; changed {
			former := formerRights{u.Key, u.Before, u.digest()}
			step.Edges[u.Name], matters = append(step.Edges[u.Name], former), matters || former.After != u.Before.digest()
		}
	}
	if !matters {
		return nil
	}
	value := pack(step)
	if len(value) > maxUndoBytes {
		value = pack(savedStep{Step: step.Step, TooLarge: true})
	}
	log := s.fleet.undo
	surplus := max(len(log)+1-maxUndoSteps, 0)
	return slices.Concat(evict(log[:surplus], 0), evict(log[surplus:], maxUndoBytes-len(value)), []Entry{{nextKey(undoKey, log, p.Time), value}})
}

const remedyForUndo = "`hub edges history` shows the former entries, which `hub edges set` restores"

// Undo takes back the latest step that has not been undone. It ignores u.Pattern and u.Edit.
func (r *Registry) Undo(u Update) error {
	return r.change(func(s *state, now time.Time) ([]Entry, error) {
		if len(s.fleet.undo) == 0 {
			return nil, errors.New("there is no `set` or `apply` to undo; " + remedyForUndo)
		}
		last := s.fleet.undo[len(s.fleet.undo)-1]
		var step savedStep
		if err := unpack(last.Value, &step); err != nil || step.TooLarge {
			return nil, errors.New("the last change was too large to save, or its record is damaged; " + remedyForUndo)
		}
		for name := range step.Edges {
			if s.devices.get(name).Revoked.After(step.Time) {
				return nil, fmt.Errorf("edge %q was revoked after the %v, so nothing is undone; %s", name, &step.Step, remedyForUndo)
			}
		}
		groups := s.fleet.applied()
		if step.Groups != nil {
			groups = *step.Groups
			if err := checkSoleLines(s.secrets, groups.Groups); err != nil {
				return nil, err
			}
		}
		p := &Proposal{Time: now, Targets: s.targets(now), Secrets: s.secrets, Undoes: &step.Step}
		chosen := slices.DeleteFunc(slices.Clone(p.Targets), func(t Target) bool { return step.Edges[t.Name] == nil })
		u.Edit, u.SpelledPrefix = step.former, true
		changes, err := r.update(s, &u, p, chosen, Event{By: u.By, Command: "undo", Pattern: step.Pattern}, groups)
		return append(changes, Entry{last.Key, step.remainder(p.Updates)}), err
	})
}

// remainder returns the encoded step for the edges that an undo has skipped, or nil if there are none.
func (s *savedStep) remainder(updates []Updated) []byte {
	rest := savedStep{Step: s.Step, Edges: map[string][]formerRights{}}
	for i := range updates {
		if u := &updates[i]; u.Skipped {
			rest.Edges[u.Name] = s.Edges[u.Name]
		}
	}
	if len(rest.Edges) == 0 {
		return nil
	}
	return pack(rest)
}

// former returns the rights that a target had before the step. Its invitation may have been used since.
func (s *savedStep) former(t Target) (r Rights, _ error) {
	digest, found := t.digest(), false
	for _, f := range s.Edges[t.Name] { // a device comes before its replacement
		if f.After == digest {
			r, found = f.Before, true
			if f.Key == t.Key {
				break
			}
		}
	}
	if !found {
		return r, fmt.Errorf("it has changed since the %v, so nothing is undone; %s", &s.Step, remedyForUndo)
	}
	r.Changed = t.Changed
	return r, nil
}
