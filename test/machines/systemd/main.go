//go:build linux

// Command systemd runs the Debian packages under real systemd, in QEMU. ../README.md lists its steps.
package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"time"

	"petiole/test/faults/rig"
	"petiole/test/machines/guest"
)

// allSteps run in this order on one guest. Any may be left out.
var allSteps = []struct {
	name string
	run  func(*shop, context.Context) error
}{
	{"guide", (*shop).followGuide},
	{"install", (*shop).installAndRemove},
	{"upgrade", (*shop).upgradeFormer},
	{"reload", (*shop).reloads},
	{"sandbox", (*shop).hubSandbox},
	{"reboot", (*shop).reboot},
	{"powercut", (*shop).cutUnderLoad},
	{"crash", (*shop).crashingRelease},
	{"hang", (*shop).hangingRelease},
	{"stall", (*shop).stallingRelease},
	{"trial", (*shop).cutDuringTrial},
	{"good", (*shop).goodRelease},
	{"disk", (*shop).secondDisk},
	{"later", (*shop).laterPackage},
}

// recipe has what the guide needs.
var recipe = guest.Recipe{Packages: []string{"postgresql", "curl", "mosquitto-clients"}, Setup: "systemctl disable postgresql"}

func main() { rig.Main("systemd", run) }

func run(ctx context.Context, args []string) (err error) {
	var names, chosen []string
	for _, step := range allSteps {
		names = append(names, step.name)
	}
	var built supplies
	c := rig.NewCommand("systemd")
	c.NeedsHub, c.Networks, c.Timeout = true, true, 2*time.Hour
	c.Choice(&chosen, "steps", names, "what to try")
	c.StringVar(&built.dir, "built", "", "`directory` with the packages and releases of an earlier run (default: build them)")
	if err := c.Parse(args); err != nil {
		return err
	}
	if c.Edge != "" {
		return errors.New("-edge: the guest installs packages; use -built")
	}
	slices.SortFunc(chosen, func(a, b string) int { return slices.Index(names, a) - slices.Index(names, b) })
	if built.root, err = rig.ModuleRoot(); err != nil {
		return err
	}
	image, err := guest.BuildImage(ctx, recipe)
	if err != nil {
		return err
	}
	if built.dir == "" {
		var remove func(*error)
		if c.Dir, remove, err = rig.WorkDir(c.Dir, "systemd-"); err != nil {
			return err
		}
		defer remove(&err)
		built.dir = filepath.Join(c.Dir, "built")
		if err := built.build(ctx); err != nil {
			return err
		}
		os.Args = append(os.Args, "-dir", c.Dir, "-built", built.dir) // Work runs this program again, without a network
	}
	c.Edge = "petiole-edge" // only the guest runs one, so Work need not build it
	return c.Work(ctx, func(ctx context.Context, dir string, p rig.Programs) error {
		s, err := newShop(dir, image, built, p)
		if err != nil {
			return err
		}
		defer s.close()
		if err := s.start(ctx); err != nil {
			return err
		}
		return rig.Cases("systemd", chosen, func(name string) error {
			return s.withJournal(ctx, allSteps[slices.Index(names, name)].run(s, ctx))
		})
	})
}
