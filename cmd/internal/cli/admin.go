package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"petiole/internal/base/escape"
	"petiole/internal/config"
	"petiole/node"
	"petiole/node/ops/admin"
)

// These timeouts limit a program's silence, and not its work: see [admin.WithPatience].

// askTimeout limits a request to a running program.
const askTimeout = 5 * time.Second

// CommandTimeout limits an admin command.
const CommandTimeout = 2 * askTimeout

// ReconfigureTimeout limits a command that applies a configuration, and so may restart the link.
const ReconfigureTimeout = 2 * time.Minute

// remoteTimeout limits a command to another machine, whose line may be slow.
const remoteTimeout = 2 * time.Minute

// Ask returns the status of the running program that the flags identify.
func (f *Flags) Ask(cmd *cobra.Command) (admin.Status, error) {
	if f.Remote != nil {
		var st admin.Status
		err := f.Do(cmd, admin.StatusCommand, nil, &st)
		return st, err
	}
	path, err := f.SocketPath(cmd)
	if err != nil {
		return admin.Status{}, err
	}
	ctx, cancel := admin.WithPatience(cmd.Context(), askTimeout)
	defer cancel()
	st, err := admin.Socket{Path: path}.Ask(ctx)
	escapeAnswer(cmd, &st)
	return st, node.Exit(node.ExitUnavailable, f.explainNoAnswer(path, err))
}

// Do sends an admin command to the running program that the flags identify, and decodes the
// response into answer.
func (f *Flags) Do(cmd *cobra.Command, name string, request, answer any) error {
	timeout := CommandTimeout
	if f.Remote != nil {
		timeout = remoteTimeout
	}
	ctx, cancel := admin.WithPatience(cmd.Context(), timeout)
	defer cancel()
	return f.DoContext(ctx, cmd, name, request, answer)
}

// startTimeout is how long a command waits for a program that a script has started just before.
const startTimeout = 3 * time.Second

// DoWhenReady is like Do, but gives the program a moment to start.
func (f *Flags) DoWhenReady(cmd *cobra.Command, name string, request, answer any) error {
	for deadline := time.Now().Add(startTimeout); ; time.Sleep(startTimeout / 30) {
		err := f.Do(cmd, name, request, answer)
		starting := errors.Is(err, admin.ErrNotRunning) || errors.Is(err, admin.ErrBusy)
		if !starting || f.Remote != nil || time.Now().After(deadline) {
			return err
		}
	}
}

// Reconfigure is like Do, with [ReconfigureTimeout].
func (f *Flags) Reconfigure(cmd *cobra.Command, name string, request, answer any) error {
	ctx, cancel := admin.WithPatience(cmd.Context(), ReconfigureTimeout)
	defer cancel()
	return f.DoContext(ctx, cmd, name, request, answer)
}

// DoContext is like Do, for commands that may take long. It waits until ctx ends.
func (f *Flags) DoContext(ctx context.Context, cmd *cobra.Command, name string, request, answer any) error {
	defer escapeAnswer(cmd, answer)
	if f.Remote != nil {
		return commandExit(f.Remote(ctx, name, request, answer))
	}
	path, err := f.SocketPath(cmd)
	if err != nil {
		return err
	}
	return commandExit(f.explainNoAnswer(path, admin.Socket{Path: path}.Do(ctx, name, request, answer)))
}

// commandExit adds the exit code to the error of an admin command.
func commandExit(err error) error {
	if refusal, ok := errors.AsType[*admin.CommandError](err); ok {
		return node.Exit(refusal.Exit, refusal)
	}
	return node.Exit(node.ExitUnavailable, err)
}

// escapeAnswer makes a running program's response safe to print on a terminal. The response
// contains text from edges, clients and unauthenticated peers. With --json the text is left to
// JSON's own escaping.
func escapeAnswer(cmd *cobra.Command, answer any) {
	if asJSON, _ := cmd.Flags().GetBool("json"); !asJSON {
		escape.All(answer)
	}
}

// explainNoAnswer adds a remedy to an error from the admin socket at path.
func (f *Flags) explainNoAnswer(path string, err error) error {
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("this user may not open the admin socket: run the command as the user that runs %s, or as root (%w)", node.CommandName(f.kind()), err)
	}
	if !errors.Is(err, admin.ErrNotRunning) {
		return err
	}
	// Drop the dial error, which adds nothing. Show the absolute path, because a relative one
	// depends on the working directory.
	remedy := fmt.Sprintf("start %s with JetStream, or say where it runs with -c, -sd or --socket", node.CommandName(f.kind()))
	if f.Config != "" && f.StoreDir == "" && f.Socket == "" {
		remedy = fmt.Sprintf("start %s if it is stopped. If it runs, and store_dir in %s has changed since, change that back or give the old directory with -sd", node.CommandName(f.kind()), f.Config)
	}
	err = fmt.Errorf("%w on %s: %s", admin.ErrNotRunning, node.FullPath(path), remedy)
	if f.Config != "" && !filepath.IsAbs(path) {
		err = fmt.Errorf("%w; the store directory in %s is relative to the directory where the program was started: change to that, or give the absolute path with -sd", err, f.Config)
	}
	return err
}

// SocketPath finds the admin socket of a running program from the same flags
// and files that the program was started with.
func (f *Flags) SocketPath(cmd *cobra.Command) (string, error) {
	if f.Remote != nil { // never ask a local hub in place of the one that the user has named
		return "", node.Exit(node.ExitUsage, fmt.Errorf("%s works only on the hub's machine, without --hub", cmd.CommandPath()))
	}
	if f.Socket != "" {
		return f.Socket, nil
	}
	cfg, err := f.Locate(cmd)
	if err != nil {
		return "", err
	}
	if f.Config != "" && !cfg.JetStream.Enabled && !cmd.Flags().Changed("store_dir") && !hasSocket(cfg) {
		return "", node.Exit(node.ExitUnavailable, fmt.Errorf("%w: in %s JetStream is off, and without it a program answers only if it was started with --socket PATH", admin.ErrNotRunning, f.Config))
	}
	if cfg.JetStream.StoreDir, err = node.StoreDir(f.kind(), cfg); err != nil {
		return "", node.Exit(node.ExitConfig, err)
	}
	return node.SocketPath(cfg), nil
}

// hasSocket reports whether the store that cfg names has an admin socket. The program may have started
// before an edit of the file turned JetStream off.
func hasSocket(cfg *config.Config) bool {
	_, err := os.Lstat(node.SocketPath(cfg))
	return cfg.JetStream.StoreDir != "" && err == nil
}

// Locate loads the configuration like Load, but only in order to find a running program. So it
// tolerates mistakes in the file, which may have been edited since the program read it.
func (f *Flags) Locate(cmd *cobra.Command) (*config.Config, error) {
	cfg, err := f.Load(cmd)
	if err == nil || f.Config == "" || node.ExitCode(err) == node.ExitUsage {
		return cfg, err
	}
	cfg = config.Locate(f.Config, f.kind())
	if cfg == nil {
		if !cmd.Flags().Changed("store_dir") {
			return nil, err
		}
		cfg = config.Default()
	}
	return cfg, f.applyFlags(cmd, cfg)
}
