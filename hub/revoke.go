package hub

import (
	"errors"
	"fmt"
	"slices"

	"petiole/hub/devices"
	"petiole/internal/ops/admin"
)

// revoke stops an edge from connecting to the hub. If the edge has not joined yet, revoke withdraws
// its invitation.
func (e edgeServer) revoke(name string, by admin.Caller) (*Revocation, error) {
	done := &Revocation{}
	for _, t := range e.invited.Targets() {
		if t.Name == name {
			done.Edge, done.Invitation = done.Edge || t.Key != "", done.Invitation || t.Key == ""
		}
	}
	if err := e.invited.Revoke(name, by); errors.Is(err, devices.ErrUnknown) {
		_, err = e.device(name)
		return nil, err
	} else if err != nil {
		return nil, err
	}
	e.node.Log.Info("edge revoked", "name", name)
	if d, err := e.invited.Device(name); err == nil {
		e.Review(d.Account)
		done.Before = !done.Edge
		if report := reportsByKey(e.scope.Report().Edges)[d.Key]; report != nil {
			done.Unsent = report.Unsent()
		}
	} else {
		done.Invitation = true // it may have expired
	}
	return done, nil
}

// Revocation says what `hub edges revoke` has done. An older hub leaves it empty.
type Revocation struct {
	Edge       bool `json:"edge,omitempty"`       // the edge is now revoked
	Before     bool `json:"before,omitempty"`     // the edge was revoked before
	Invitation bool `json:"invitation,omitempty"` // an invitation is withdrawn

	Unsent uint64 `json:"unsent_msgs,omitempty"` // at the edge's last report
}

// forget removes the offline edges and the strays with this name from the hub's list.
func (e edgeServer) forget(name string, by admin.Caller) error {
	event := devices.Event{By: by, Command: "forget", Pattern: name, Edges: []string{name}}
	for _, edge := range e.scope.Report().Edges {
		if edge.ID == name { // the command also takes a device key
			event.Edges[0] = edge.Name
		}
		if (edge.ID == name || edge.Name == name) && edge.ID != "" && !edge.Online && !edge.Stranger {
			event.Changes = append(event.Changes, forgottenKey+edge.ID)
		}
	}
	strays, _ := e.invited.Strays()
	strays = slices.DeleteFunc(strays, func(m devices.Stray) bool { return name != m.Name && name != m.Key && name != distinctName(m) })
	for _, m := range strays {
		event.Edges[0], event.Changes = m.Name, append(event.Changes, fmt.Sprintf("- %s of %s", m.Code, m.Key))
	}
	n, err := e.scope.Forget(name)
	if err != nil {
		return err
	}
	if n+len(strays) == 0 {
		return fmt.Errorf("no edge %q is offline: `hub edges --offline` lists the offline edges", name)
	}
	e.node.Log.Info("edge forgotten", "name", name)
	if err := e.invited.Forget(strays, event); err != nil {
		return fmt.Errorf("the edge is forgotten, but its alarm may stay, and the history may not say so: %w", err)
	}
	return nil
}
