//go:build !windows

package msgstore

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"go.etcd.io/bbolt"

	"petiole/storage"
	"petiole/storage/internal/boltfile"
)

// stepTap is a boltfile.Tap that records every sync and rename, and makes one of them fail once.
type stepTap struct {
	steps  []string
	failAt string
}

func (p *stepTap) Update(db *bbolt.DB, fn func(*bbolt.Tx) error) error {
	if !db.NoSync {
		p.steps = append(p.steps, "synced commit")
	}
	return db.Update(fn)
}

func (p *stepTap) Before(op boltfile.Op, name string) error {
	verb, ok := map[boltfile.Op]string{boltfile.OpSync: "sync ", boltfile.OpSyncDir: "sync ", boltfile.OpRename: "rename "}[op]
	if !ok {
		return nil
	}
	step := verb + filepath.Base(name)
	if step == p.failAt {
		p.failAt = ""
		return syscall.ENOSPC
	}
	p.steps = append(p.steps, step)
	return nil
}

func (*stepTap) Done(boltfile.Op, string, string) {}

// tappedDraft returns a store created with Options.Draft that holds one message. p observes its
// file operations.
func tappedDraft(t *testing.T, p *stepTap) *Store {
	t.Helper()
	boltfile.SetTap(p)
	t.Cleanup(func() { boltfile.SetTap(nil) })
	s, err := Open(filepath.Join(t.TempDir(), "parent", "dir"), Options{Log: quiet(), Draft: true, Inherited: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	if _, err := s.Append(storage.Message{Subject: "s", Data: []byte("first")}); err != nil {
		t.Fatal(err)
	}
	return s
}

func TestDraftSyncs(t *testing.T) {
	p := &stepTap{}
	s := tappedDraft(t, p)
	expect := func(when string, want ...string) {
		t.Helper()
		if !slices.Equal(p.steps, want) {
			t.Errorf("%s: %q, want %q", when, p.steps, want)
		}
		p.steps = nil
	}
	if w, err := s.Waste(); err != nil || w.Used == 0 {
		t.Errorf("waste of a draft: %+v, %v", w, err)
	}
	expect("creation")
	checkpoint(t, s, 1)
	expect("first checkpoint", "sync parent", "sync msgs.db.new", "rename msgs.db.new", "sync dir", "sync floor", "sync floor")
	checkpoint(t, s, 2)
	expect("second checkpoint", "synced commit", "synced commit", "sync floor")
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if m, err := mustOpen(t, s.dir()).Load(1); err != nil || string(m.Data) != "first" {
		t.Errorf("reopened: %q, %v", m.Data, err)
	}
}

// A new store that was never synced (a draft) may contain anything after a power cut, and a kill
// leaves its directory unsynced. The next Open must cope with both.
func TestDraftLeftBehind(t *testing.T) {
	p := &stepTap{}
	s := tappedDraft(t, p)
	if err := errors.Join(s.Close(), os.WriteFile(s.disk.path+boltfile.DraftSuffix, []byte("torn"), 0o600)); err != nil {
		t.Fatal(err)
	}
	if st := mustOpen(t, s.dir()).State(); st.Last != 0 || !slices.Contains(p.steps, "sync parent") {
		t.Errorf("state %+v after %q, want an empty store in a synced directory", st, p.steps)
	}
}

// When a new, unsynced store is made durable on a full disk, a failed rename can be retried. A
// failed sync is never retried, but the store can be reopened.
func TestDraftOnFullDisk(t *testing.T) {
	for step, want := range map[string]error{
		"rename msgs.db.new": nil, "sync parent": ErrDraftLost, "sync msgs.db.new": ErrDraftLost, "sync dir": ErrDraftLost,
	} {
		t.Run(step, func(t *testing.T) {
			s := tappedDraft(t, &stepTap{failAt: step})
			s.Freeze(1, nil)
			if err := s.Checkpoint(); err == nil || s.Applied() != 0 {
				t.Fatalf("first try: applied %d, %v", s.Applied(), err)
			}
			if err := s.Checkpoint(); !errors.Is(err, want) || (s.Applied() == 1) != (want == nil) {
				t.Errorf("second try: applied %d, %v; want %v", s.Applied(), err, want)
			}
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
			if s = mustOpen(t, s.dir()); s.State().Msgs != uint64(s.Applied()) {
				t.Errorf("reopened: %+v at record %d", s.State(), s.Applied())
			}
		})
	}
}
