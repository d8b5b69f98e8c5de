//go:build linux

package rig

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
)

// Peer builds a tool of the module test/peer if needed, such as nats-server, nats or nsc. It returns the
// tool's path in the go command's cache.
func Peer(ctx context.Context, tool string) (path string, err error) {
	root, err := ModuleRoot()
	if err != nil {
		return "", err
	}
	// Tests of several packages start at the same time, and only one of them should run the linker.
	// The go command's own locks are on files, and do not conflict with one on the directory.
	module, err := os.Open(filepath.Join(root, "test", "peer"))
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, module.Close()) }()
	if err := syscall.Flock(int(module.Fd()), syscall.LOCK_EX); err != nil {
		return "", fmt.Errorf("wait for others that build: %w", err)
	}
	for range 2 { // the call that builds the tool may print a temporary path
		var said strings.Builder
		cmd := exec.CommandContext(ctx, "go", "tool", "-n", tool)
		cmd.Dir, cmd.Stderr = module.Name(), &said
		out, err := cmd.Output()
		if err != nil {
			return "", fmt.Errorf("build %s: %w\n%s", tool, err, said.String())
		}
		path = strings.TrimSpace(string(out))
	}
	return path, nil
}
