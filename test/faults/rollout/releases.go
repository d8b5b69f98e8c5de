//go:build linux

package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"petiole/internal/fleet/release"
	"petiole/test/faults/rig"
)

// candidate is the signed release of one case.
type candidate struct {
	name, version, file string
	size                int64
}

// buildReleases signs a release for each case, with rising versions. It also returns the public key.
func buildReleases(ctx context.Context, dir string, cases []string) (string, map[string]candidate, error) {
	seed, key, err := release.NewKey()
	if err != nil {
		return "", nil, err
	}
	all := map[string]candidate{}
	for i, name := range cases {
		c := candidate{name: name, version: fmt.Sprintf("100.%d.0", i), file: filepath.Join(dir, name+".release")}
		program, err := c.build(ctx, dir)
		if err != nil {
			return "", nil, err
		}
		var file bytes.Buffer
		terms := release.Manifest{Version: c.version, From: release.Oldest, Trial: trial}
		if err := release.Write(&file, terms, seed, map[string][]byte{release.Platform: program}); err != nil {
			return "", nil, err
		}
		if err := os.WriteFile(c.file, file.Bytes(), 0o644); err != nil {
			return "", nil, err
		}
		c.size = int64(file.Len())
		all[name] = c
	}
	return key, all, nil
}

// build returns the edge of this repository, with the case's flaw.
func (c candidate) build(ctx context.Context, dir string) ([]byte, error) {
	root, err := rig.ModuleRoot()
	if err != nil {
		return nil, err
	}
	overlay, err := rig.WriteFile(dir, "overlay.json", `{"Replace": {"cmd/edge/flaw.go": "test/faults/rollout/testdata/flaw.go"}}`)
	if err != nil {
		return nil, err
	}
	out := filepath.Join(dir, "edge-"+c.name)
	cmd := exec.CommandContext(ctx, "go", "build", "-overlay", overlay, "-o", out,
		"-ldflags", "-s -w -X main.flaw="+c.name+" -X petiole/node.Version="+c.version, "./cmd/edge")
	cmd.Dir = root
	if text, err := cmd.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("build the release %s: %w\n%s", c.name, err, text)
	}
	return os.ReadFile(out)
}
