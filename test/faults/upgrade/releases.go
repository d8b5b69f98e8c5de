//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"petiole/test/faults/rig"
)

// version is the minor number of a release.
type version int

const (
	v01 version = iota + 1
	v02         // adds invitations and clusters
	v03         // adds plans, live subjects, mirrors, sources, snapshots, MQTT and schedules
	v04         // adds rules, compression and upgrades from the hub
	v05         // adds the fleet file, conditions, deliver, protect and moves between clusters
	v06         // adds complete periods, sites and Sparkplug
	v07         // adds opening hours, planned logins, linger, counts and refills
)

func (v version) String() string { return fmt.Sprintf("0.%d", int(v)) }

// released is an earlier release. This checkout must work with its stores, and over a link with its programs.
type released struct {
	version      version
	commit       string
	rig.Programs // from flags, or from [released.build]
}

// releases lists all releases, the oldest first.
var releases = []*released{
	{version: v01, commit: "7a37432"},
	{version: v02, commit: "b1a2fc5"},
	{version: v03, commit: "3560237"},
	{version: v04, commit: "bb29d45a"},
	{version: v05, commit: "07dda017"},
	{version: v06, commit: "88d87039"},
	{version: v07, commit: "cd29e369"},
}

func (v version) release() *released { return releases[v-v01] }

// releaseAt returns the release with that commit or version. Any other commit is expected to behave like 0.1.
func releaseAt(name string) *released {
	for _, r := range releases {
		if name == r.version.String() || strings.HasPrefix(name, r.commit[:7]) {
			return r
		}
	}
	return &released{version: v01, commit: name}
}

// build sets the paths that are still empty. It builds the programs that cache does not have yet.
func (r *released) build(ctx context.Context, cache string) error {
	for name, path := range map[string]*string{"edge": &r.Edge, "hub": &r.Hub} {
		if *path != "" {
			continue
		}
		commit, err := rig.Resolve(ctx, r.commit)
		if err != nil {
			return err
		}
		dir, err := filepath.Abs(filepath.Join(cache, commit))
		if err != nil {
			return err
		}
		*path = filepath.Join(dir, name)
		if _, err := os.Stat(*path); err == nil {
			continue
		}
		source := filepath.Join(dir, "source")
		if err := rig.Unpack(ctx, commit, source); err != nil {
			return err
		}
		if err := rig.Build(ctx, source, "./cmd/"+name, *path); err != nil {
			return err
		}
	}
	return nil
}
