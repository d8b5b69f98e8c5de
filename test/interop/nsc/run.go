// Package nsc tests a server in operator mode with nsc, the NATS tool for managing accounts.
package nsc

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// runTool runs nsc with its data below dir, and returns its output. nsc contacts only the server
// that the operator's JWT names, unless the command is `nsc update`.
func runTool(ctx context.Context, tool, dir string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, tool, args...)
	cmd.Dir = dir
	cmd.Env = []string{
		"PATH=" + os.Getenv("PATH"),
		"NSC_NO_GIT_IGNORE=1",
		"NKEYS_PATH=" + filepath.Join(dir, "keys"),
	}
	for _, name := range []string{"HOME", "XDG_CONFIG_HOME", "XDG_DATA_HOME", "XDG_CACHE_HOME", "NSC_HOME", "TMPDIR"} {
		home := filepath.Join(dir, strings.ToLower(name))
		if err := os.MkdirAll(home, 0o700); err != nil {
			return "", err
		}
		cmd.Env = append(cmd.Env, name+"="+home)
	}
	var out, said strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &said
	if err := cmd.Run(); err != nil {
		return "", fmt.Errorf("nsc %s: %w\n%s%s", strings.Join(args, " "), err, out.String(), said.String())
	}
	return out.String(), nil
}
