package upkeep

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"petiole/hub/fleet/change"
	"petiole/hub/fleet/commands"
	"petiole/hub/fleet/registry"
	"petiole/node/ops/admin"
)

// These admin commands take an edge's name.
const (
	RevokeCommand = "revoke" // returns a [Revocation]
	ForgetCommand = "forget" // returns nothing
)

// RevokeSignedCommand takes a [SignedRevocation], and returns a [Revocation].
const RevokeSignedCommand = "revoke-close"

// SignedRevocation also closes the edge's time up to the revocation.
type SignedRevocation struct {
	Name   string `json:"name"`
	Reason string `json:"reason"`
}

func (s *Service) revokeSigned(ctx context.Context, req SignedRevocation) (*Revocation, error) {
	d, err := commands.Device(s.Registry, s.Link, req.Name)
	if err != nil {
		return nil, err
	}
	signOff, from, err := commands.SignOffDevice(ctx, s.Scope, &d, req.Reason)
	if err != nil {
		return nil, err
	}
	done, err := s.revokeWith(ctx, req.Name, signOff)
	if err == nil {
		done.ClosedFrom = from
	}
	return done, err
}

// revoke stops an edge from connecting to the hub. If the edge has not joined yet, revoke withdraws
// its invitation.
func (s *Service) revoke(ctx context.Context, name string) (*Revocation, error) {
	return s.revokeWith(ctx, name, registry.DeviceSignOff{})
}

func (s *Service) revokeWith(ctx context.Context, name string, signOff registry.DeviceSignOff) (*Revocation, error) {
	done := &Revocation{Closed: signOff.Key != ""}
	for _, t := range s.Registry.Targets() {
		if t.Name == name {
			done.Edge, done.Invitation = done.Edge || t.Key != "", done.Invitation || t.Key == ""
		}
	}
	if err := s.Registry.Revoke(name, admin.CallerOf(ctx), signOff); errors.Is(err, registry.ErrUnknown) {
		_, err = commands.Device(s.Registry, s.Link, name)
		return nil, err
	} else if err != nil {
		return nil, err
	}
	s.Log.Info("edge revoked", "name", name)
	if d, err := s.Registry.Device(name); err == nil {
		s.Link.Review(d.Account)
		done.Before = !done.Edge
		if report := change.ReportsByKey(s.Scope.Report().Edges)[d.Key]; report != nil {
			done.Unsent = report.Unsent()
		}
	} else {
		done.Invitation = true // it may have expired
	}
	return done, nil
}

// Revocation says what `hub edges revoke` has done.
type Revocation struct {
	Edge       bool `json:"edge,omitempty"`       // the edge is now revoked
	Before     bool `json:"before,omitempty"`     // the edge was revoked before
	Invitation bool `json:"invitation,omitempty"` // an invitation is withdrawn
	Closed     bool `json:"closed,omitempty"`     // its time up to the revocation is signed for
	// ClosedFrom is where that time begins. It is zero if the edge has no mark.
	ClosedFrom time.Time `json:"closed_from,omitzero"`

	Unsent uint64 `json:"unsent_msgs,omitempty"` // at the edge's last report
}

// forget removes the offline edges and the strays with this name from the hub's list.
func (s *Service) forget(ctx context.Context, name string) (none struct{}, _ error) {
	event := registry.Event{By: admin.CallerOf(ctx), Command: "forget", Pattern: name, Edges: []string{name}}
	for _, edge := range s.Scope.Report().Edges {
		if edge.ID == name { // the command also takes a device key
			event.Edges[0] = edge.Name
		}
		if (edge.ID == name || edge.Name == name) && edge.ID != "" && !edge.Online && !edge.Stranger {
			event.Changes = append(event.Changes, registry.ForgottenKey+edge.ID)
		}
	}
	n, err := s.Scope.Forget(name)
	if err != nil {
		return none, err
	}
	other := func(m registry.Stray) bool { return name != m.Name && name != m.Key && name != m.DistinctName() }
	strays, _ := s.Registry.Strays()
	strays = slices.DeleteFunc(strays, other)
	if n+len(strays) == 0 { // a stranger may claim the name of a known edge
		strays = slices.DeleteFunc(s.Registry.Strangers(s.Scope.RefusedEdges()), other)
	}
	for _, m := range strays {
		event.Edges[0], event.Changes = m.Name, append(event.Changes, fmt.Sprintf("- %s of %s", m.Code, m.Key))
	}
	if n+len(strays) == 0 {
		return none, fmt.Errorf("no edge %q is offline: `hub edges --offline` lists the offline edges", name)
	}
	err = s.Registry.Forget(strays, event)
	if err != nil && n == 0 {
		return none, err
	}
	s.Log.Info("edge forgotten", "name", name)
	if err != nil {
		return none, fmt.Errorf("the edge is forgotten, but its alarm may stay, and the history may not say so: %w", err)
	}
	return none, nil
}
