package app

import (
	"context"
	"errors"
	"fmt"

	"petiole/internal/config"
	"petiole/internal/ops/admin"
)

// Commander is a Link that runs commands from the admin socket.
type Commander interface {
	// Command runs the named command. The request is JSON, and the answer is encoded as JSON. An
	// error may carry an exit code.
	Command(ctx context.Context, name string, request []byte) (answer any, err error)
}

// command handles a command from the admin socket.
func (n *Node) command(ctx context.Context, name string, request []byte) (any, error) {
	if _, err := n.adminStatus(); err != nil {
		return nil, fmt.Errorf("%w: %w", admin.ErrBusy, err)
	}
	answer, err := n.runCommand(ctx, name, request)
	if err != nil {
		n.Log.Info("a command was refused", "command", name, "error", err)
		return nil, &admin.CommandError{Text: err.Error(), Exit: ExitCode(err)}
	}
	return answer, nil
}

func (n *Node) runCommand(ctx context.Context, name string, request []byte) (any, error) {
	if name == LinkCommand && n.program.Program == config.Edge {
		return n.linkJoined(ctx)
	}
	if (name == PlanCommand || name == AcceptPlanCommand) && n.program.Program == config.Edge {
		return n.planCommand(name, request)
	}
	if name == admin.SessionsCommand || name == admin.RemoveSessionCommand {
		return n.sessionCommand(ctx, name, request)
	}
	if name == ReloadCommand {
		return n.reloadCommand(request)
	}
	if name == admin.WhyCommand {
		return n.why(request)
	}
	if n.cluster != nil {
		if command := n.cluster.Command(name); command != nil {
			return command(ctx, name, request)
		}
	}
	link := n.currentLink()
	if link == nil && n.Config().Edges != nil { // a configuration reload is restarting the link to the edges, so wait until it has finished
		n.reloading.Lock()
		link = n.currentLink()
		n.reloading.Unlock()
	}
	if c, ok := link.(Commander); ok {
		return c.Command(ctx, name, request)
	}
	if n.program.Program == config.Hub {
		return nil, Exit(ExitConfig, errors.New("this hub accepts no edges: add `edges { listen: \"0.0.0.0:7423\" }` to its configuration, and reload or restart it"))
	}
	return nil, UnknownCommand(name)
}

// UnknownCommand returns the error for an admin command that the program does not have.
func UnknownCommand(name string) error {
	return Exit(ExitUnavailable, fmt.Errorf("the running program does not know the command %q: check whether it is an edge or a hub, and its version", name))
}
