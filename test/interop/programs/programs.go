// Package programs builds the servers that the tests compare.
package programs

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"petiole/test/faults/rig"
)

// Programs holds the paths of the edge program and of nats-server.
type Programs struct{ Edge, NatsServer string }

// Missing builds the programs whose paths are empty. It builds the edge from this repository into
// dir, and nats-server in the version that this module's go.mod pins.
func (p *Programs) Missing(ctx context.Context, dir string) error {
	own := rig.Programs{Edge: p.Edge}
	if err := own.Missing(ctx, dir, false); err != nil {
		return err
	}
	p.Edge = own.Edge
	if p.NatsServer != "" {
		return nil
	}
	var err error
	p.NatsServer, err = NatsServer(ctx)
	return err
}

// NatsServer builds nats-server if needed, and returns its path in the go command's cache. Tests of
// several packages start at the same time, so a lock ensures that only one of them runs the linker.
func NatsServer(ctx context.Context) (path string, err error) {
	root, err := rig.ModuleRoot()
	if err != nil {
		return "", err
	}
	module := filepath.Join(root, "test", "interop")
	lock, err := os.Open(module) // lock the module's directory, which does not conflict with the go command's own locks on files
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return "", fmt.Errorf("wait for others that build: %w", err)
	}
	cmd := exec.CommandContext(ctx, "go", "tool", "-n", "github.com/nats-io/nats-server/v2")
	cmd.Dir = module
	var said strings.Builder
	cmd.Stderr = &said
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("build nats-server: %w\n%s", err, said.String())
	}
	return strings.TrimSpace(string(out)), nil
}
