//go:build unix

package storagetool

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"petiole/storage"
)

// Read-only commands work on a read-only store, such as a snapshot, and still detect a running
// program. Other commands say why they cannot run.
func TestReadOnlyStore(t *testing.T) {
	dir := fill(t, nil)
	makeReadOnly(t, dir)
	if f, err := os.Create(filepath.Join(dir, "new")); err == nil {
		t.Fatal(errors.Join(errors.New("the directory can be written to"), f.Close()))
	}
	s := open(t, dir)
	if s.readOnly == nil {
		t.Error("the store is taken for one that can be changed")
	}
	if r := must(s.Verify()); len(r.Damage) > 0 || r.Messages != perStream-1 {
		t.Errorf("verify: %+v", r)
	}
	if st := must(s.Stat()); len(st.Damage) > 0 || st.Total.Messages != perStream-1 {
		t.Errorf("stat: %+v", st)
	}
	lines := 0
	if err := s.Dump(DumpOptions{}, func(Line) error { lines++; return nil }); err != nil || lines == 0 {
		t.Errorf("dump: %d lines, %v", lines, err)
	}
	to := filepath.Join(t.TempDir(), "backup")
	if _, err := s.Backup(t.Context(), to, BackupOptions{}); err != nil {
		t.Errorf("backup: %v", err)
	}
	if _, err := s.Salvage(t.Context(), SalvageOptions{All: true}); !errors.Is(err, s.readOnly) {
		t.Errorf("salvage: %v", err)
	}
	if _, err := s.Compact(t.Context(), CompactOptions{All: true}); !errors.Is(err, s.readOnly) {
		t.Errorf("compact: %v", err)
	}
	if _, err := Open(dir); !errors.Is(err, storage.ErrLocked) && !errors.Is(err, fs.ErrPermission) {
		t.Errorf("opened twice: %v", err)
	}
}

// makeReadOnly makes a directory read-only: by its permissions or, for root, by a mount.
func makeReadOnly(t *testing.T, dir string) {
	t.Helper()
	if os.Getuid() == 0 {
		for _, args := range [][]string{{"--bind", dir, dir}, {"-o", "remount,bind,ro", dir}} {
			if out, err := exec.Command("mount", args...).CombinedOutput(); err != nil {
				t.Skipf("mount %v: %v: %s", args, err, out)
			}
			if args[0] == "--bind" {
				t.Cleanup(func() {
					if out, err := exec.Command("umount", dir).CombinedOutput(); err != nil {
						t.Errorf("umount: %v: %s", err, out)
					}
				})
			}
		}
		return
	}
	chmod := func(files, dirs fs.FileMode) {
		if err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			if d.IsDir() {
				return os.Chmod(path, dirs)
			}
			return os.Chmod(path, files)
		}); err != nil {
			t.Error(err)
		}
	}
	chmod(0o400, 0o500)
	t.Cleanup(func() { chmod(0o600, 0o700) })
}
