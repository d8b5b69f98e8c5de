//go:build linux

// Command arm runs the programs for arm64 and armv7 under qemu-user. ../README.md lists its steps.
package main

import (
	"context"
	"path/filepath"
	"time"

	"petiole/test/faults/rig"
)

func main() { rig.Main("arm", run) }

func run(ctx context.Context, args []string) error {
	var steps []string
	c := rig.NewCommand("arm")
	c.NeedsHub, c.Networks, c.Timeout = true, true, 2*time.Hour
	c.Choice(&steps, "steps", []string{"moves", "limit", "storage-armv7", "storage-arm64"}, "what to try")
	if err := c.Parse(args); err != nil {
		return err
	}
	if err := rig.Tool("go", "mod", "download"); err != nil { // Work has no network
		return err
	}
	return c.Work(ctx, func(ctx context.Context, dir string, native rig.Programs) error {
		built := &programs{dir: dir, byArch: map[arch]rig.Programs{amd64: native}}
		return rig.Cases("arm", steps, func(name string) error {
			switch name {
			case "storage-armv7":
				return armv7.testStorage(ctx)
			case "storage-arm64":
				return arm64.testStorage(ctx)
			}
			s, err := newSite(filepath.Join(dir, name), built)
			if err != nil {
				return err
			}
			defer s.Close()
			if name == "limit" {
				return s.limit(ctx)
			}
			return s.moves(ctx)
		})
	})
}
