package node

import (
	"context"
	"fmt"

	"petiole/node/ops/admin"
	"petiole/node/ops/dryrun"
)

// Command runs a command as the admin socket does. The request is JSON.
func (n *Node) Command(ctx context.Context, name string, request []byte) (any, error) {
	if err := n.busy(); err != nil {
		return nil, fmt.Errorf("%w: %w", admin.ErrBusy, err)
	}
	answer, err := n.runCommand(ctx, name, request)
	if err != nil {
		n.Log.Info("a command was refused", "command", name, "error", privateError{err})
		return nil, &admin.CommandError{Text: err.Error(), Exit: ExitCode(err)}
	}
	return answer, nil
}

// privateError may quote a request or a refused file, and so a password that no mask knows.
type privateError struct{ error }

func (e privateError) Unwrap() error { return e.error }

// Shareable returns what an edge's hub may see.
func (privateError) Shareable() string { return "see the log there" }

func (n *Node) runCommand(ctx context.Context, name string, request []byte) (any, error) {
	switch name {
	case admin.SessionsCommand, admin.RemoveSessionCommand:
		return n.sessionCommand(ctx, name, request)
	case admin.StatusCommand:
		return n.remoteStatus(), nil
	case admin.AckCommand:
		return n.ackCommand(ctx, request)
	case dryrun.Command:
		return n.tryRule(ctx, request)
	case ReloadCommand:
		return n.reloadCommand(request)
	}
	if command := n.hooks.Commands[name]; command != nil {
		return command(ctx, name, request)
	}
	link, _ := n.listener.await()
	if link == nil && n.Config().Edges != nil { // a configuration reload is restarting the link to the edges, so wait until it has finished
		n.changing.Lock()
		link = n.listener.Load()
		n.changing.Unlock()
	}
	switch {
	case link != nil && link.Command != nil:
		return link.Command(ctx, name, request)
	case n.hooks.Command != nil:
		return n.hooks.Command(ctx, name, request)
	}
	return nil, UnknownCommand(name)
}

// UnknownCommand returns the error for an admin command that the program does not have.
func UnknownCommand(name string) error {
	return Exit(ExitUnavailable, fmt.Errorf("the running program does not know the command %q: check whether it is an edge or a hub, and its version", name))
}
