//go:build linux

package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"petiole/internal/fleet/release"
	"petiole/test/faults/rig"
	"petiole/test/machines/steps"
)

// The versions of the packages. This checkout plays the last two.
const (
	former  = steps.FormerVersion
	current = "100.0.0"
	later   = "100.2.0"
)

// failing has the version of each step's release that must fail its trial.
var failing = map[string]string{"crash": "100.1.1", "hang": "100.1.2", "stall": "100.1.3", "trial": "100.1.4"}

// supplies is a directory with all that the test builds: the nats CLI, a signing key, and for each
// version a directory with its packages or its release.
type supplies struct {
	dir  string
	root string // of the repository
}

func (s supplies) path(name string) string { return filepath.Join(s.dir, name) }

func (s supplies) release(version string) string {
	return s.path(version + "/petiole-" + version + ".release")
}

// build needs the network for Go's modules.
func (s supplies) build(ctx context.Context) error {
	fmt.Println("building packages and releases in", s.dir)
	if err := os.Mkdir(s.dir, 0o755); err != nil {
		return err
	}
	source := s.path("source")
	actions := []steps.Action{
		steps.Go(s.root+"/test/peer", "build", "-o", s.path("nats"), "github.com/nats-io/natscli/nats"),
		steps.Go(s.root+"/packaging", "run", ".", "-new-key", s.path("key")),
		func(ctx context.Context) error { return rig.Unpack(ctx, steps.FormerCommit, source) },
		steps.Pack(source, former, s.path(former)),
		steps.Pack(s.root, current, s.path(current)),
		steps.Pack(s.root, later, s.path(later), "-sign", s.path("key"), "-trial", "1m"),
	}
	for flaw, version := range failing {
		actions = append(actions, func(ctx context.Context) error { return s.signFlawed(ctx, flaw, version) })
	}
	return steps.Do(ctx, actions...)
}

// signFlawed makes a release of the edge with testdata/flaw.go. Its trial outlasts the step.
func (s supplies) signFlawed(ctx context.Context, flaw, version string) error {
	overlay, err := rig.WriteFile(s.dir, "overlay.json", `{"Replace": {"cmd/edge/flaw.go": "test/machines/systemd/testdata/flaw.go"}}`)
	if err != nil {
		return err
	}
	edge := s.path(version + "/edge")
	ldflags := "-s -w -X main.flaw=" + flaw + " -X petiole/node.Version=" + version
	if err := steps.Go(s.root, "build", "-overlay", overlay, "-ldflags", ldflags, "-o", edge, "./cmd/edge")(ctx); err != nil {
		return err
	}
	program, err := os.ReadFile(edge)
	if err != nil {
		return err
	}
	seed, err := os.ReadFile(s.path("key"))
	if err != nil {
		return err
	}
	var file bytes.Buffer
	terms := release.Manifest{Version: version, From: former, Trial: time.Hour}
	if err := release.Write(&file, terms, seed, map[string][]byte{"linux-amd64": program}); err != nil {
		return err
	}
	return os.WriteFile(s.release(version), file.Bytes(), 0o644)
}

func (s supplies) publicKey() (string, error) {
	seed, err := os.ReadFile(s.path("key"))
	if err != nil {
		return "", err
	}
	return release.PublicKey(seed)
}
