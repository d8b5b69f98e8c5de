package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"

	"petiole/test/faults/rig"
)

// unpackPrograms makes this machine's packages in dir, and returns the paths of their programs.
func unpackPrograms(ctx context.Context, dir string) (edge, hub string, _ error) {
	const version = "1000.0.0"
	root, err := rig.ModuleRoot()
	if err != nil {
		return "", "", err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", "", err
	}
	target := "linux-" + runtime.GOARCH
	if runtime.GOARCH == "arm" {
		target += "v7"
	}
	if err := runIn(ctx, root, "go", "run", "-C", "packaging", ".", "-version", version, "-targets", target, "-out", dir); err != nil {
		return "", "", err
	}
	err = runIn(ctx, dir, "tar", "-xzf", "petiole-"+version+"-"+target+".tar.gz", "--strip-components=1")
	return filepath.Join(dir, "petiole-edge"), filepath.Join(dir, "petiole-hub"), err
}

func runIn(ctx context.Context, dir string, args ...string) error {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%q: %w\n%s", args, err, out)
	}
	return nil
}
