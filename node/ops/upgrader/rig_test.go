package upgrader_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/release"
	"petiole/internal/testkit/simfs"
	"petiole/node/ops/launcher"
	"petiole/node/ops/upgrader"
	"petiole/storage/vfs"
	"petiole/sync/upgrade"
)

const trialLength = 5 * time.Second

var ownerSeed, ownerKey, _ = release.NewKey()

// shop runs the real launcher and upgrader on a simulated disk. It plays the hub, the edge and the
// operating system.
type shop struct {
	t     *testing.T
	disk  *simfs.FS
	store launcher.Store

	installed, running string
	trial              *launcher.Trial
	boots              int
	crashing           bool // the launcher counts the starts of a confirmed release
	crashes            int  // of the confirmed release, within a day
	upgrader           *upgrader.Upgrader
	stop               func()

	order  upgrade.Order
	packed []byte

	mu        sync.Mutex // guards the rest while an upgrader runs
	keys      []string
	ask       bool
	health    upgrader.Health
	checks    map[string]error // by version
	noGo      bool
	unapplied error
	drained   bool
	guarded   bool
	program   []byte // of the running release
	burst     string // a memory stream whose backlog is young, but large
	status    fleet.Upgrade
	executed  []string // the releases that have run, also for a check
	fetched   int
	restart   bool
	confirmed string
}

func newShop(t *testing.T, seed uint64) *shop {
	s := &shop{t: t, disk: simfs.New(seed), installed: "1.0.0", keys: []string{ownerKey}, health: upgrader.Health{Linked: true}, stop: func() {}}
	s.disk.TearSectors(0.1)
	s.store = launcher.Store{FS: s.disk, Root: "/store"}
	s.must(s.disk.MkdirAll(s.store.Root))
	return s
}

// inShop runs a script on a shop whose edge has started.
func inShop(t *testing.T, name string, script func(*shop)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			s := newShop(t, 1)
			defer func() { s.stop() }()
			s.start()
			script(s)
		})
	})
}

func (s *shop) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *shop) set(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
}

// signed holds the release files, because packing is slow.
var signed = map[string]*release.File{}

// sign prepares the hub's next order.
func (s *shop) sign(seed []byte, version, from, platform string) {
	name := fmt.Sprint(seed, version, from, platform)
	if signed[name] == nil {
		program := make([]byte, 3*simfs.Sector)
		_, _ = rand.Read(program)
		var file bytes.Buffer
		s.must(release.Write(&file, release.Manifest{Version: version, From: from, Trial: trialLength}, seed, map[string][]byte{platform: program}))
		f, err := release.Open(bytes.NewReader(file.Bytes()), int64(file.Len()))
		s.must(err)
		signed[name] = f
	}
	f := signed[name]
	s.order.Manifest, _ = json.Marshal(f.Signed)
	s.packed, _ = io.ReadAll(f.Packed(f.Manifest.Programs[0]))
}

// send sends the order under a new ID.
func (s *shop) send() {
	s.order.ID = rand.Text()
	s.upgrader.Order(s.order)
	synctest.Wait()
}

func (s *shop) offer(version string) {
	s.sign(ownerSeed, version, "1.0.0", release.Platform)
	s.send()
}

// launch ends the process, and runs the launcher.
func (s *shop) launch() {
	s.stop()
	s.running, s.trial, s.restart, s.drained = s.installed, nil, false, false
	launcher.Start{
		Store: s.store, Version: s.installed, Boot: s.Boot(), Config: s.ConfigHash(), Now: time.Now(), Restarts: true, Warn: func(error) {},
		Exec: func(r launcher.Release, trial time.Duration) error {
			if err := s.Verify(r); err != nil {
				return err
			}
			if trial == 0 && s.crashing {
				if err := s.store.CountStart(r, s.Boot()); err != nil {
					return err
				}
			}
			s.running, s.executed = r.Version, append(s.executed, r.Version)
			f, err := s.store.FS.Open(s.store.Path(r.Name()), false)
			if err != nil {
				return err
			}
			defer f.Close()
			s.program, _ = io.ReadAll(io.NewSectionReader(f, 0, release.MaxProgram))
			s.guarded = trial > 0
			if trial > 0 {
				s.trial = &launcher.Trial{Deadline: time.Now().Add(release.TrialLimit(trial))}
			}
			return nil
		},
	}.Run()
}

// serve runs the program that the launcher has chosen.
func (s *shop) serve() {
	u := upgrader.New(upgrader.Options{Store: s.store, Hub: s, Process: s, Edge: s, Now: func() time.Time { return time.Now().UTC() }, Log: slog.New(slog.DiscardHandler)})
	u.Order(s.order)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	s.upgrader, s.stop = u, func() { cancel(); running.Wait() }
	running.Go(func() { u.Run(ctx) })
	synctest.Wait()
}

func (s *shop) start() { s.launch(); s.serve() }

// crashAtEachStart restarts the edge until the launcher gives the confirmed release up.
func (s *shop) crashAtEachStart() {
	s.crashing = true
	for s.Launched() {
		s.start()
	}
	s.crashing = false
}

// setParts sets the edge's health from two lists with commas.
func (s *shop) setParts(working, faults string) {
	comma := func(r rune) bool { return r == ',' }
	s.set(func() {
		s.health.Working, s.health.Faults = strings.FieldsFunc(working, comma), strings.FieldsFunc(faults, comma)
	})
}

func (s *shop) powerCut() {
	next := s.disk.PowerCut()
	s.stop()
	s.disk, s.store.FS = next, next
	s.boots++
}

func (s *shop) hasExited() (exited bool) {
	s.set(func() { exited = s.restart })
	return exited
}

// pass lets time pass, and restarts the edge as its service manager does.
func (s *shop) pass(d time.Duration) {
	for range d / time.Second {
		time.Sleep(time.Second)
		synctest.Wait()
		if s.hasExited() {
			s.start()
		}
	}
}

func (s *shop) upgradeTo(version string) {
	s.t.Helper()
	s.offer(version)
	s.pass(2 * trialLength)
	s.want(version, fleet.UpgradeDone, "")
}

func (s *shop) want(running string, state fleet.UpgradeState, reason string) {
	s.t.Helper()
	st := s.upgrader.Status()
	if st.Running != running || st.State != state || !strings.Contains(st.Reason, reason) || st.Order != "" && st.Order != s.order.ID {
		s.t.Fatalf("got %+v, want %s, %s, %q", st, running, state, reason)
	}
}

func (s *shop) files() []string {
	names, _ := s.store.FS.List(s.store.Path(""))
	return names
}

// The hub.

func (s *shop) SetStatus(st fleet.Upgrade) { s.set(func() { s.status = st }) }

func (s *shop) Status() (st fleet.Upgrade) {
	s.set(func() { st = s.status })
	return st
}

func (s *shop) Fetch(_ context.Context, f vfs.File, sum [32]byte, size int64) error {
	at, err := f.Size()
	for n := 0; err == nil && at < size; at += int64(n) {
		n, err = f.WriteAt(s.packed[at:min(at+1000, size)], at)
		s.set(func() { s.fetched += n })
	}
	if err == nil {
		err = f.Sync()
	}
	if got, _ := io.ReadAll(io.NewSectionReader(f, 0, size)); err == nil && sha256.Sum256(got) != sum {
		return upgrade.ErrChecksum
	}
	return err
}

func (s *shop) AwaitGo(ctx context.Context, _ string) error {
	for ; ctx.Err() == nil; time.Sleep(time.Second) {
		s.set(func() {
			s.status.State = fleet.UpgradeTrying
			if s.noGo {
				s.status.State = fleet.UpgradeReady
			}
		})
		if s.Status().State == fleet.UpgradeTrying {
			return nil
		}
	}
	return ctx.Err()
}

// The process.

func (s *shop) Version() string        { return s.running }
func (s *shop) Launched() bool         { return s.running != s.installed }
func (s *shop) Obstacle(string) string { return "" }
func (s *shop) Boot() string           { return fmt.Sprint(s.boots) }
func (s *shop) Trial() *launcher.Trial { return s.trial }
func (s *shop) Beat()                  {}
func (s *shop) DismissGuard()          { s.set(func() { s.guarded = false }) }

func (s *shop) InstalledVersion(context.Context) (string, error) { return s.installed, nil }

func (s *shop) BeginRun(time.Time) int { return s.crashes }

func (s *shop) ConfigHash() string { return fmt.Sprint(s.Consent()) }

func (s *shop) Verify(r launcher.Release) error {
	f, err := s.store.FS.Open(s.store.Path(r.Name()), false)
	if err != nil {
		return err
	}
	defer f.Close()
	return r.Program.CheckUnpacked(io.NewSectionReader(f, 0, release.MaxProgram+1))
}

func (s *shop) CopyProgram(w io.Writer) error {
	_, err := w.Write(s.program)
	return err
}

func (s *shop) Check(_ context.Context, r *launcher.Release) error {
	if r != nil {
		if err := s.Verify(*r); err != nil {
			return err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if r == nil {
		return s.checks[s.installed]
	}
	s.executed = append(s.executed, r.Version)
	return s.checks[r.Version]
}

// The edge.

func (s *shop) Disclose(r launcher.Reason) string    { return r.Phrase }
func (s *shop) Alive()                               {}
func (s *shop) WithReserve(write func() error) error { return write() }
func (s *shop) Confirmed()                           { s.set(func() { s.confirmed = s.running }) }

func (s *shop) Flush(context.Context) (backlog string) {
	s.set(func() { backlog = s.burst })
	return backlog
}

func (s *shop) Drain(context.Context) string {
	s.set(func() { s.drained = true })
	return s.Health().MemoryBacklog
}

func (s *shop) Consent() (keys []string, ask bool) {
	s.set(func() { keys, ask = s.keys, s.ask })
	return keys, ask
}

func (s *shop) Health() (h upgrader.Health) {
	s.set(func() { h = s.health })
	return h
}

func (s *shop) Unapplied() (err error) {
	s.set(func() { err = s.unapplied })
	return err
}

func (s *shop) Restart() {
	s.set(func() {
		if !s.drained {
			s.t.Error("the edge restarts before it has drained its memory streams")
		}
		s.restart = true
	})
}
