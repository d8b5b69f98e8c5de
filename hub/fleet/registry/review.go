package registry

import (
	"slices"
	"time"

	"petiole/internal/fleet/hours"
	"petiole/internal/fleet/logins"
)

// Proposal is a change of rights that the registry has checked, but not yet stored.
type Proposal struct {
	Time    time.Time
	Updates []Updated // for an invitation, Before has the rights of the name's device, if it has one
	// NextGroups are the groups after the change.
	NextGroups []Group
	// Hours and NextHours are the calendars before and after the change.
	Hours, NextHours []hours.Entry
	// Secrets are those after the change. They are nil for an invitation.
	Secrets logins.Secrets

	// These describe the registry before the change.
	Targets      []Target
	Revoked      []string // the names of the revoked edges
	Groups       []Group
	RiskyChanges []RiskyChange
	laggards     laggards

	Undoes *Step // set for [Registry.Undo]
}

// Review judges a proposal. It returns all risky changes that are to be stored, or an error that cancels the change. It
// is called again if another node has changed the registry. A nil Review accepts everything.
type Review func(*Proposal) ([]RiskyChange, error)

// review completes p, and returns the changes that store its risky changes.
func (s *state) review(judge Review, p *Proposal) ([]Entry, error) {
	if judge == nil {
		return nil, nil
	}
	p.Groups, p.RiskyChanges, p.laggards = s.fleet.groups, s.fleet.allRiskyChanges(), s.fleet.laggards
	p.Hours = s.fleet.hours.Entries
	for name, d := range s.devices.all() {
		if !d.Revoked.IsZero() {
			p.Revoked = append(p.Revoked, name)
		}
	}
	riskyChanges, err := judge(p)
	return s.fleet.setRiskyChanges(riskyChanges), err
}

// After returns the edges and open invitations as the change would leave them.
func (p *Proposal) After() (all []Target) {
	updated := map[[2]string]bool{}
	for i := range p.Updates {
		t := p.Updates[i].Target
		all, updated[[2]string{t.Name, t.Key}] = append(all, t), true
	}
	return append(slices.DeleteFunc(slices.Clone(p.Targets), func(t Target) bool { return updated[[2]string{t.Name, t.Key}] }), all...)
}

// Lags reports whether the edge has missed a change of its group, and nobody has edited it.
func (p *Proposal) Lags(u *Updated) bool { return p.laggards.has(u.Name, &u.Before) }
