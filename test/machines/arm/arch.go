//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"petiole/test/faults/rig"
)

// arch is an architecture, and the command that runs its programs on amd64.
type arch struct{ name, goarch, emulator string }

// The ARM processors are those of a Raspberry Pi 4 and 2.
var (
	amd64 = arch{name: "amd64"}
	arm64 = arch{"arm64", "arm64", "qemu-aarch64 -cpu cortex-a72"}
	armv7 = arch{"armv7", "arm", "qemu-arm -cpu cortex-a7"}
)

// goCommand builds or tests with the compiler settings of the packages.
func (a arch) goCommand(ctx context.Context, verb string, args ...string) error {
	cmd := exec.CommandContext(ctx, "go", append([]string{verb, "-trimpath", "-gcflags=petiole/...=-dwarf=false", "-ldflags=-s -w"}, args...)...)
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOARCH="+a.goarch, "GOARM=7", "GOARM64=v8.0", "PETIOLE_FULL=")
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("go %s for %s: %w", verb, a.name, err)
	}
	return nil
}

// testStorage runs the short form of the storage tests. It skips the one that executes its own program,
// because the emulator leaves that to the host's kernel.
func (a arch) testStorage(ctx context.Context) error {
	return a.goCommand(ctx, "test", "-exec", "env -u GOGC "+a.emulator, "-short", "-count=1", "-vet=off", "-timeout=1h",
		"-skip=^TestWritePageKilled$", "petiole/storage/...")
}

// programs builds each architecture's edge and hub once.
type programs struct {
	dir    string
	byArch map[arch]rig.Programs
}

// of returns programs that the host can execute: for ARM, scripts that turn into the emulator.
func (p *programs) of(ctx context.Context, a arch) (rig.Programs, error) {
	if built, ok := p.byArch[a]; ok {
		return built, nil
	}
	dir := filepath.Join(p.dir, a.name) + "/"
	if err := a.goCommand(ctx, "build", "-o", dir, "petiole/cmd/edge", "petiole/cmd/hub"); err != nil {
		return rig.Programs{}, err
	}
	scripts := rig.Programs{Edge: dir + "edge.sh", Hub: dir + "hub.sh"}
	for _, path := range []string{scripts.Edge, scripts.Hub} {
		if err := os.WriteFile(path, []byte("#!/bin/sh\nunset GOGC\nexec "+a.emulator+` "${0%.sh}" "$@"`), 0o755); err != nil {
			return rig.Programs{}, err
		}
	}
	p.byArch[a] = scripts
	return scripts, nil
}
