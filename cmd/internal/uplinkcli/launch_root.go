package uplinkcli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"petiole/cmd/internal/cli"
	"petiole/node"
	"petiole/node/ops/launcher"
	"petiole/node/ops/storagetool"
)

// atTerminal reports whether a person watches the command, and can interrupt it.
func atTerminal() bool {
	return os.Getenv(cli.TerminalVariable) == "1" || cli.IsTerminal(os.Stdin) && cli.IsTerminal(os.Stderr)
}

// rootCommand is a command of root's that a release runs as its owner. The launcher reads and writes
// root's files for it.
type rootCommand struct {
	program *launcher.Program
	call    cli.Invocation
}

// run returns the command's exit code.
func (c rootCommand) run() int {
	args := os.Args[1:]
	var stdin io.Reader // only if the command reads it: it may be the rest of root's script
	if slices.Contains(slices.AppendSeq(slices.Clone(c.call.Words), maps.Values(c.call.Flags)), "-") {
		stdin = os.Stdin
	}
	if name := c.call.Flags["token-file"]; name != "" && name != "-" {
		file, err := os.Open(name)
		if err != nil {
			warn(fmt.Errorf("--token-file: %w", err))
			return node.ExitUsage
		}
		defer file.Close()
		args, stdin = append(args, "--token-file=-"), file
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal kills both processes
	env := c.environment()
	if atTerminal() {
		env = append(env, cli.TerminalVariable+"=1")
	}
	if cli.OnScreen(os.Stdout) {
		env = append(env, cli.ScreenVariable+"=1")
	}
	code, err := c.program.RunAsOwner(ctx, args, env, stdin, os.Stdout, os.Stderr)
	if err != nil {
		warn(err)
		return node.ExitFailure
	}
	return code
}

// backup is [cli.Program.Backup]. The release verifies the store, and sends its backup through a pipe.
func (c rootCommand) backup(ctx context.Context, to string, o storagetool.BackupOptions) (*storagetool.Manifest, error) {
	args := []string{"storage", "backup", "-", "--store_dir=" + c.call.StoreDir, fmt.Sprint("--damaged=", o.Damaged)}
	return storagetool.RelayBackup(ctx, c.call.StoreDir, to, o, func(pipe io.Writer) error {
		var said strings.Builder // after a success it has only the summary
		code, err := c.program.RunAsOwner(ctx, args, c.environment(), nil, pipe, &said)
		if code != 0 {
			return node.Exit(code, errors.New(strings.TrimSpace(said.String())))
		}
		return err
	})
}

// environment returns root's variables that the edge uses, or that its configuration file names. The
// others may hold root's secrets, such as the password of a backup job.
func (c rootCommand) environment() []string {
	used := regexp.MustCompile(`^(PETIOLE_(JOIN|RESTARTS)|HOME|XDG_STATE_HOME|TZ|LANG|LC_.*|TERM|COLUMNS|NO_COLOR|SSL_CERT_.*|(?i:(https?|all|no)_proxy))$`)
	var named []string
	if info, err := os.Stat(c.call.Config); err == nil && info.Mode().IsRegular() {
		text, _ := os.ReadFile(c.call.Config) // the command reports the error
		named = regexp.MustCompile(`\$\w+`).FindAllString(string(text), -1)
	}
	return slices.DeleteFunc(os.Environ(), func(entry string) bool {
		name, _, _ := strings.Cut(entry, "=")
		return !used.MatchString(name) && !slices.Contains(named, "$"+name)
	})
}
