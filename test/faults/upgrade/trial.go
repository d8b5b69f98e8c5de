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

// A hub sends this checkout to an edge of the predecessor as a release. In one variant the trial passes.
// In the others it is killed under load, and the fallback must then have all that was acknowledged.
// Two of those add a new kind of record. The one without the engine's limit must fail, which shows that the check can.
const (
	passing   = "passing"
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

func runTrials(ctx context.Context, s setup) error {
	program, err := buildProgram(ctx, s.dir)
	if err != nil {
		return err
	}
	return rig.Cases("upgrade", []string{passing, unchanged, newRecord, noLimit}, func(variant string) error {
		site := &rig.Site{Dir: filepath.Join(s.dir, variant), Programs: rig.Programs{Edge: s.old.Edge, Hub: s.now.Hub}}
		if err := errors.Join(os.Mkdir(site.Dir, 0o755), site.Prepare()); err != nil {
			return err
		}
		defer site.Close()
		t := &trial{setup: s, site: site, ledger: rig.NewLedger(), variant: variant}
		err := t.run(ctx, program)
		switch {
		case variant == noLimit && err == nil:
			return errors.New("the fallback has met no new record, so the other variants prove nothing")
		case variant == noLimit && errors.Is(err, errNoFallback) && strings.Contains(site.Edge.Log(1<<20), "cannot read"):
			fmt.Println("upgrade: without the limit,", errNoFallback)
		case err != nil:
			return withLogs(err, site)
		}
		return nil
	})
}

func (t *trial) run(ctx context.Context, program []byte) error {
	length, end := time.Hour, t.killTrial
	if t.variant == passing {
		length, end = release.MinTrial, t.passTrial
	}
	if err := t.sign(program, length); err != nil {
		return err
	}
	if err := t.startTrial(ctx); err != nil {
		return err
	}
	return end(ctx)
}

// buildProgram returns this checkout's edge, with the variants.
func buildProgram(ctx context.Context, dir string) ([]byte, error) {
	root, err := rig.ModuleRoot()
	if err != nil {
		return nil, err
	}
	patches, err := overlay.Write(root, patchDir, filepath.Join(dir, "overlay"))
	if err != nil {
		return nil, err
	}
	file := filepath.Join(dir, "edge")
	cmd := exec.CommandContext(ctx, "go", "build", "-C", root, "-overlay", patches, "-o", file,
		"-ldflags", "-s -w -X petiole/node.Version="+trialVersion, "./cmd/edge")
	if text, err := cmd.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("build the release: %w\n%s", err, text)
	}
	return os.ReadFile(file)
}

// sign writes the release, with a new key.
func (t *trial) sign(program []byte, length time.Duration) error {
	seed, key, err := release.NewKey()
	if err != nil {
		return err
	}
	t.file, t.key = filepath.Join(t.site.Dir, "trial.release"), key
	var out bytes.Buffer
	terms := release.Manifest{Version: trialVersion, From: release.Oldest, Oldest: release.Oldest, Trial: length}
	if err := release.Write(&out, terms, seed, map[string][]byte{release.Platform: program}); err != nil {
		return err
	}
	return os.WriteFile(t.file, out.Bytes(), 0o644)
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

// passTrial waits until the edge keeps the release. That must then outlast a kill.
func (t *trial) passTrial(ctx context.Context) error {
	s := t.site
	if err := errors.Join(t.settle(ctx, "in the trial"), rig.AwaitMatch(ctx, "1 done", s.HubCommand, "edges", "upgrade")); err != nil {
		return err
	}
	s.Edge.Kill()
	if isRelease, err := t.startEdge(ctx); !isRelease {
		return errors.Join(errors.New("the release does not run after its trial"), err)
	}
	return t.settle(ctx, "after the trial")
}

// killTrial lets the trial write many kinds of records, kills it, and checks what the fallback has.
func (t *trial) killTrial(ctx context.Context) error {
	s := t.site
	if err := rig.Furnish(ctx, s.EdgeURL(), 1); err != nil {
		return err
	}
	before, err := rig.Look(ctx, s.EdgeURL(), rig.Furnished...)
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
	if err := errors.Join(before.Check(ctx, s.EdgeURL()), t.settle(ctx, "after the trial")); err != nil {
		return err
	}
	return rig.AwaitMatch(ctx, "the upgrade has failed", s.HubCommand, "edges", "logs", shopName, "--kept")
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
	err = rig.AwaitMatch(ctx, "edge is ready", func(context.Context, ...string) (string, error) { return s.Edge.Log(1 << 20), nil })
	return strings.Contains(s.Edge.Log(1<<20), `ready" version=`+trialVersion), err
}
