// Package commands has what the hub's admin commands share. The packages below it serve those about edges.
package commands

import (
	"context"
	"encoding/json"
	"fmt"

	"petiole/hub/fleet/registry"
	"petiole/node"
	"petiole/node/ops/admin"
	"petiole/sync/link"
)

// Table lists admin commands by name.
type Table map[string]Command

// Command is one row of a [Table].
type Command struct {
	// Role is the lowest role that may send the command over HTTP. Without one, only the admin socket takes it.
	//
	// A viewer's command must change nothing, whatever its request says, and must return no token. No
	// command with a role may take the name of a file: the caller has no rights on the hub's machine.
	Role admin.Role
	Run  admin.Command
}

// Add adds a command under each of the names.
func (t Table) Add(role admin.Role, run admin.Command, names ...string) {
	for _, name := range names {
		t[name] = Command{role, run}
	}
}

// Typed adapts a function with a typed request to an admin command that receives JSON.
func Typed[Request, Response any](do func(context.Context, Request) (Response, error)) admin.Command {
	return func(ctx context.Context, _ string, text []byte) (any, error) {
		var req Request
		if err := Decode(text, &req); err != nil {
			return nil, err
		}
		return do(ctx, req)
	}
}

// Decode decodes the JSON request of an admin command.
func Decode(request []byte, to any) error {
	if err := json.Unmarshal(request, to); err != nil {
		return Usage("invalid request: %v", err)
	}
	return nil
}

// Usage returns an error with the exit code of a wrong command line.
func Usage(format string, args ...any) error {
	return node.Exit(node.ExitUsage, fmt.Errorf(format, args...))
}

// Link is this node's listener for edges. [link.Hub] documents the methods.
type Link interface {
	Status() link.HubStatus
	Pins() []string
	Review(accounts ...string)
}

// Device returns the record of an invited edge.
func Device(invited *registry.Registry, l Link, name string) (registry.Device, error) {
	d, err := invited.Device(name)
	if err == nil {
		return d, nil
	}
	for _, c := range l.Status().Edges {
		if c.Name == name {
			return d, fmt.Errorf("edge %q was not invited, it logs in as %q, a user in the hub's configuration: change `edges { users }` there, and reload the hub", name, c.User)
		}
	}
	return d, err
}
