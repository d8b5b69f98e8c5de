package app

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/spf13/cobra"

	"petiole/internal/admin"
	"petiole/internal/config"
	"petiole/internal/escape"
)

// Commander is a Link that does what is asked for over the admin socket.
type Commander interface {
	// Command does a command. The request is JSON, and so becomes the answer; an error may
	// have an exit code.
	Command(ctx context.Context, name string, request []byte) (answer any, err error)
}

// command does what is asked for over the admin socket.
func (n *Node) command(ctx context.Context, name string, request []byte) (any, error) {
	if _, err := n.answer(); err != nil {
		return nil, fmt.Errorf("%w: %w", admin.ErrBusy, err)
	}
	answer, err := n.do(ctx, name, request)
	if err != nil {
		n.Log.Info("a command was refused", "command", name, "error", err)
		return nil, &admin.CommandError{Text: err.Error(), Exit: ExitCode(err)}
	}
	return answer, nil
}

func (n *Node) do(ctx context.Context, name string, request []byte) (any, error) {
	if name == doLink && n.program.Program == config.Edge {
		return n.linkJoined(ctx)
	}
	if n.cluster != nil {
		if command := n.cluster.Command(name); command != nil {
			return command(ctx, name, request)
		}
	}
	link := n.currentLink()
	if link == nil && n.Config().Edges != nil { // a reload is beginning it anew
		n.reloading.Lock()
		link = n.currentLink()
		n.reloading.Unlock()
	}
	if c, ok := link.(Commander); ok {
		return c.Command(ctx, name, request)
	}
	if n.program.Program == config.Hub {
		return nil, Exit(ExitConfig, errors.New("this hub takes no edges: add `edges { listen: \"0.0.0.0:7423\" }` to its configuration, and start it again or have it reload"))
	}
	return nil, UnknownCommand(name)
}

// UnknownCommand is the answer to a command that a program does not have.
func UnknownCommand(name string) error {
	return Exit(ExitUnavailable, fmt.Errorf("the running program does not know the command %q: it may be the other of edge and hub, or another version", name))
}

// Do has the running program that the flags point to do a command, and stores its answer.
func (f *Flags) Do(cmd *cobra.Command, name string, request, answer any) error {
	ctx, cancel := context.WithTimeout(cmd.Context(), 2*askTimeout)
	defer cancel()
	return f.DoContext(ctx, cmd, name, request, answer)
}

// DoContext is Do for commands that may take long: it waits until ctx ends.
func (f *Flags) DoContext(ctx context.Context, cmd *cobra.Command, name string, request, answer any) error {
	path, err := f.SocketPath(cmd)
	if err != nil {
		return err
	}
	err = f.unanswered(path, admin.Do(ctx, path, name, request, answer))
	escapeAnswer(cmd, answer)
	var refusal *admin.CommandError
	if errors.As(err, &refusal) {
		return Exit(refusal.Exit, refusal)
	}
	return Exit(ExitUnavailable, err)
}

// escapeAnswer makes a running program's answer safe to print: it holds the text of edges, clients
// and strangers. JSON output keeps that text, in JSON's own escapes.
func escapeAnswer(cmd *cobra.Command, answer any) {
	if asJSON, _ := cmd.Flags().GetBool("json"); !asJSON {
		escape.All(answer)
	}
}

// unanswered says what to do if no program answers on the socket at path.
func (f *Flags) unanswered(path string, err error) error {
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("this user may not ask the running program: give the command as the user that runs %s, or as root (%w)", Called(f.program.Program), err)
	}
	if !errors.Is(err, admin.ErrNotRunning) {
		return err
	}
	// Why the socket does not answer says nothing more, and where it was
	// looked for counts from the directory at hand.
	err = fmt.Errorf("%w on %s: start %s with JetStream, or say where it runs with -c, -sd or --socket", admin.ErrNotRunning, fullPath(path), Called(f.program.Program))
	if f.Config != "" && !filepath.IsAbs(path) {
		err = fmt.Errorf("%w; the store directory in %s counts from where the program was started: go there, or name it in full with -sd", err, f.Config)
	}
	return err
}
