//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"
)

// shell runs commands as a user types them. It inherits nothing but PATH, so it cannot find the
// user's own clusters.
type shell struct {
	dir  string // the working directory, and the home
	path string
	env  []string
}

func newShell(dir string) shell { return shell{dir: dir, path: os.Getenv("PATH")} }

// using returns a shell that prefers the programs in the directory bin.
func (s shell) using(bin string) shell {
	s.path = bin + ":" + s.path
	return s
}

// with returns a shell that has a further variable.
func (s shell) with(name, value string) shell {
	s.env = append(slices.Clone(s.env), name+"="+value)
	return s
}

func (s shell) command(ctx context.Context, script string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", script)
	cmd.Dir, cmd.WaitDelay = s.dir, time.Second
	cmd.Env = append([]string{"HOME=" + s.dir, "PATH=" + s.path}, s.env...)
	return cmd
}

// output returns a script's standard output. An error has all that the script printed.
func (s shell) output(ctx context.Context, script string) (string, error) {
	var stderr strings.Builder
	cmd := s.command(ctx, script)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s%s", script, err, out, &stderr)
	}
	return string(out), nil
}

func (s shell) run(script string) step { return s.prints(script, "") }

// prints checks that a script succeeds, and that its output contains want.
func (s shell) prints(script, want string) step {
	return func(ctx context.Context) error {
		out, err := s.output(ctx, script)
		if err == nil && !strings.Contains(out, want) {
			return fmt.Errorf("%s: no %q in:\n%s", script, want, out)
		}
		return err
	}
}

// refuses checks that a command fails, and names the cause.
func (s shell) refuses(command, cause string) step { return s.prints("! "+command+" 2>&1", cause) }
