package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"

	"github.com/google/pprof/profile"

	"petiole/test/faults/rig"
	"petiole/test/faults/sampler"
)

// This file builds the two variants of edge and hub: the packages' programs, and those that write their profile.

// buildVariant sets o.edge and o.hub, if a flag asks for a variant.
func buildVariant(ctx context.Context, o *options, dir string) error {
	if !o.packaged && o.profile == "" {
		return nil
	}
	root, err := rig.ModuleRoot()
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	if o.packaged {
		o.edge, o.hub = filepath.Join(dir, "petiole-edge"), filepath.Join(dir, "petiole-hub")
		return unpackPrograms(ctx, root, dir)
	}
	o.edge, o.hub = filepath.Join(dir, "edge"), filepath.Join(dir, "hub")
	return buildWithSampler(ctx, root, dir)
}

func unpackPrograms(ctx context.Context, root, dir string) error {
	const version = "0.0.0"
	target := "linux-" + runtime.GOARCH
	if runtime.GOARCH == "arm" {
		target += "v7"
	}
	if err := runIn(ctx, root, "go", "run", "-C", "packaging", ".", "-version", version, "-targets", target, "-out", dir); err != nil {
		return err
	}
	return runIn(ctx, dir, "tar", "-xzf", "petiole-"+version+"-"+target+".tar.gz", "--strip-components=1")
}

// buildWithSampler adds a file to each program, without changing the checkout. The programs write their profiles into dir.
func buildWithSampler(ctx context.Context, root, dir string) error {
	added, overlay := filepath.Join(dir, "sampler.go"), filepath.Join(dir, "overlay.json")
	replaced := map[string]string{}
	for _, program := range []string{"edge", "hub"} {
		replaced[filepath.Join(root, "cmd", program, "sampler.go")] = added
	}
	doc, _ := json.Marshal(map[string]any{"Replace": replaced}) // cannot fail
	err := errors.Join(
		os.WriteFile(added, []byte("package main\n\nimport _ \"petiole/test/faults/sampler\"\n"), 0o644),
		os.WriteFile(overlay, doc, 0o644),
		os.Setenv(sampler.Env, dir),
		os.Setenv("CGO_ENABLED", "0"),
	)
	if err != nil {
		return err
	}
	return runIn(ctx, root, "go", "build", "-trimpath", "-overlay", overlay, "-o", dir, "./cmd/edge", "./cmd/hub")
}

// mergeProfiles writes the profiles in dir as one, which names no file of this machine.
func mergeProfiles(dir, to string) error {
	paths, _ := filepath.Glob(filepath.Join(dir, "*.pprof")) // the pattern is well-formed
	var all []*profile.Profile
	for _, path := range paths {
		data, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		p, err := profile.ParseData(data)
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		p.Mapping = nil
		for _, l := range p.Location {
			l.Mapping, l.Address = nil, 0
		}
		all = append(all, p)
	}
	merged, err := profile.Merge(all)
	if err != nil {
		return fmt.Errorf("merge %d profiles: %w; each case must run for over a second", len(all), err)
	}
	f, err := os.Create(to)
	if err != nil {
		return err
	}
	return errors.Join(merged.Write(f), f.Close())
}

func runIn(ctx context.Context, dir string, args ...string) error {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%q: %w\n%s", args, err, out)
	}
	return nil
}
