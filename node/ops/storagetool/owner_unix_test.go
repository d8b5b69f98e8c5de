//go:build unix

package storagetool

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// Files that root writes into a service's store belong to the service's user.
func TestOwnerStays(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("only root can give files away")
	}
	const uid, gid = 4711, 4712
	base := t.TempDir()
	if err := os.Chown(base, uid, gid); err != nil {
		t.Fatal(err)
	}
	all := func(what, dir string) {
		t.Helper()
		if err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			if st := must(d.Info()).Sys().(*syscall.Stat_t); st.Uid != uid || st.Gid != gid {
				t.Errorf("%s: %s belongs to %d:%d", what, path, st.Uid, st.Gid)
			}
			return nil
		}); err != nil {
			t.Error(err)
		}
	}
	backup := filepath.Join(t.TempDir(), "backup")
	must(open(t, fill(t, nil)).Backup(t.Context(), backup, BackupOptions{}))
	for _, exists := range []bool{true, false} {
		dir := filepath.Join(base, map[bool]string{true: "a", false: "b"}[exists])
		if exists {
			if err := errors.Join(os.Mkdir(dir, 0o700), os.Chown(dir, uid, gid)); err != nil {
				t.Fatal(err)
			}
		}
		must(Restore(t.Context(), backup, dir, RestoreOptions{}))
		all("restore", dir)
		s := open(t, dir)
		must(s.Compact(t.Context(), CompactOptions{All: true}))
		all("compact", dir)
		must(s.Salvage(t.Context(), SalvageOptions{All: true}))
		all("salvage", dir)
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		fillIn(t, dir, nil)
		all("the program", dir)
	}
}

func TestRestoreRefusesADevice(t *testing.T) {
	if _, err := Restore(t.Context(), os.DevNull, t.TempDir(), RestoreOptions{}); !errors.Is(err, errNotRereadable) {
		t.Errorf("got %v", err)
	}
}
