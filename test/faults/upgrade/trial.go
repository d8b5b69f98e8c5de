//go:build linux

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"petiole/internal/fleet/release"
	"petiole/test/faults/overlay"
	"petiole/test/faults/rig"
)

// A hub sends this checkout to an edge as a release. Its trial is killed under load, and the fallback
// must then have all that was acknowledged. Two variants add a new kind of record. The one without the
// engine's limit must fail, which shows that the check can.
const (
	unchanged = "unchanged"
	newRecord = "new-record"
	noLimit   = "no-limit"
)

const (
	patchDir     = "test/faults/upgrade/testdata"
	trialVersion = "100.0.0"
	serviceUser  = 65534 // runs the edge if the rig is root, who takes no upgrades
)

var errNoFallback = errors.New("the fallback does not serve the store")

// trial holds the state of one variant.
type trial struct {
	roll
	variant, file, key string
	starts             int // of the edge; each has its own log
}

func runTrials(ctx context.Context, o options, fallback rig.Programs, dir string) error {
	file := filepath.Join(dir, "trial.release")
	key, err := buildRelease(ctx, dir, file)
	if err := errors.Join(err, os.Chmod(dir, 0o755)); err != nil {
		return err
	}
	return rig.Cases("upgrade", []string{unchanged, newRecord, noLimit}, func(variant string) error {
		s := &rig.Site{Dir: filepath.Join(dir, variant), Programs: fallback}
		if err := errors.Join(os.Mkdir(s.Dir, 0o755), s.Prepare()); err != nil {
			return err
		}
		defer s.Close()
		t := &trial{roll: roll{setup: setup{options: o}, site: s, ledger: rig.NewLedger()}, variant: variant, file: file, key: key}
		err := t.startTrial(ctx)
		if err == nil {
			err = t.killTrial(ctx)
		}
		switch {
		case variant == noLimit && err == nil:
			return errors.New("the fallback has met no new record, so the other variants prove nothing")
		case variant == noLimit && errors.Is(err, errNoFallback) && strings.Contains(s.Edge.Log(1<<20), "of kind 31"):
			fmt.Println("upgrade: without the limit,", errNoFallback)
		case err != nil:
			return withLogs(err, s)
		}
		return nil
	})
}

// buildRelease writes the release, and returns the public key that has signed it.
func buildRelease(ctx context.Context, dir, file string) (string, error) {
	root, err := rig.ModuleRoot()
	if err != nil {
		return "", err
	}
	patches, err := overlay.Write(root, patchDir, filepath.Join(dir, "overlay"))
	if err != nil {
		return "", err
	}
	cmd := exec.CommandContext(ctx, "go", "build", "-C", root, "-overlay", patches, "-o", file+".edge",
		"-ldflags", "-s -w -X petiole/internal/app.Version="+trialVersion, "./cmd/edge")
	if text, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build the release: %w\n%s", err, text)
	}
	program, err := os.ReadFile(file + ".edge")
	if err != nil {
		return "", err
	}
	seed, key, err := release.NewKey()
	if err != nil {
		return "", err
	}
	var out bytes.Buffer
	terms := release.Manifest{Version: trialVersion, From: "0.4.0", Trial: time.Hour}
	if err := release.Write(&out, terms, seed, map[string][]byte{release.Platform: program}); err != nil {
		return "", err
	}
	return key, os.WriteFile(file, out.Bytes(), 0o644)
}

// startTrial invites the edge, fills its store, and upgrades it.
func (t *trial) startTrial(ctx context.Context) error {
	s := t.site
	err := errors.Join(s.StartHub(), os.MkdirAll(s.EdgeStore, 0o700), os.Chmod(filepath.Join(s.Dir, "edge.conf"), 0o644))
	if err == nil && os.Geteuid() == 0 {
		err = os.Chown(s.EdgeStore, serviceUser, serviceUser)
	}
	if err != nil {
		return err
	}
	line, err := s.HubCommand(ctx, "invite", shopName, "--export", "plant.>="+arrived, "--url", s.LinkAddr)
	if err != nil {
		return err
	}
	_, token, _ := strings.Cut(strings.TrimSpace(line), " join ")
	if _, err := s.EdgeCommand(ctx, "join", token, "--logs", "--upgrades", t.key); err != nil {
		return err
	}
	if _, err := t.startEdge(ctx); err != nil {
		return err
	}
	if err := s.CreateStream(ctx, exported, "plant.>"); err != nil {
		return err
	}
	if err := t.settle(ctx, "before the trial"); err != nil {
		return err
	}
	if _, err := s.HubCommand(ctx, "edges", "upgrade", shopName, t.file); err != nil {
		return err
	}
	select {
	case <-s.Edge.Done():
	case <-ctx.Done():
		return fmt.Errorf("the edge does not restart for its trial: %w", ctx.Err())
	}
	if isRelease, err := t.startEdge(ctx); !isRelease {
		return errors.Join(errors.New("the trial does not run"), err)
	}
	return nil
}

// killTrial lets the trial write many kinds of records, kills it, and checks what the fallback has.
func (t *trial) killTrial(ctx context.Context) error {
	s := t.site
	if err := furnish(ctx, s.EdgeURL(), 1); err != nil {
		return err
	}
	before, err := look(ctx, s.EdgeURL())
	if err != nil {
		return err
	}
	stop := t.begin(ctx)
	acked, _ := t.ledger.Acknowledged()
	err = t.ledger.WaitAcknowledged(ctx, acked+t.rows)
	s.Edge.Kill()
	if err := errors.Join(err, stop()); err != nil {
		return err
	}
	if isRelease, err := t.startEdge(ctx); isRelease || err != nil {
		return errors.Join(errNoFallback, err)
	}
	after, err := look(ctx, s.EdgeURL())
	if err != nil {
		return err
	}
	if err := errors.Join(before.same(after), t.settle(ctx, "after the trial")); err != nil {
		return err
	}
	return awaitOutput(ctx, "the upgrade has failed", s.HubCommand, "edges", "logs", shopName, "--kept")
}

// startEdge starts the installed program as its unit does, and reports whether the release serves.
func (t *trial) startEdge(ctx context.Context) (isRelease bool, err error) {
	s := t.site
	cmd := exec.CommandContext(ctx, s.Programs.Edge, "-c", filepath.Join(s.Dir, "edge.conf"))
	cmd.Env = []string{"PETIOLE_RESTARTS=1", overlay.Env + "=" + t.variant}
	if os.Geteuid() == 0 {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: serviceUser, Gid: serviceUser}}
	}
	t.starts++
	if s.Edge, err = rig.StartCmd("edge", filepath.Join(s.Dir, fmt.Sprintf("edge-%d.log", t.starts)), cmd); err != nil {
		return false, err
	}
	if err := rig.WaitReady(s.Edge, s.EdgeAddr, rig.StartTimeout); err != nil {
		return false, err
	}
	err = awaitOutput(ctx, "edge is ready", func(context.Context, ...string) (string, error) { return s.Edge.Log(1 << 20), nil })
	return strings.Contains(s.Edge.Log(1<<20), `ready" version=`+trialVersion), err
}
