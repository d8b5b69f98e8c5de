//go:build unix

package storagetool

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"petiole/storage/msgstore"
)

// Special files are refused before they are opened, because opening a FIFO would block.
func TestNoFile(t *testing.T) {
	dir := fill(t, nil)
	stream := filepath.Join("streams", "0000000000000002")
	segments := must(filepath.Glob(filepath.Join(dir, "wal", "*.wal")))
	for _, name := range []string{"meta.db", "LOCK", filepath.Join("wal", filepath.Base(segments[0])), filepath.Join(stream, msgstore.FileName), filepath.Join(stream, msgstore.HighWaterFile)} {
		for kind, put := range map[string]func(path string) error{
			"a FIFO":      func(path string) error { return syscall.Mkfifo(path, 0o600) },
			"a directory": func(path string) error { return os.Mkdir(path, 0o700) },
			"a device":    func(path string) error { return os.Symlink("/dev/zero", path) },
			"a socket": func(path string) error {
				t.Chdir(filepath.Dir(path)) // socket paths must be short
				l, err := net.ListenUnix("unix", &net.UnixAddr{Name: filepath.Base(path), Net: "unix"})
				if err != nil {
					return err
				}
				l.SetUnlinkOnClose(false) // keep the socket file
				return l.Close()
			},
		} {
			path, aside := filepath.Join(dir, name), filepath.Join(t.TempDir(), "aside")
			if err := os.Rename(path, aside); err != nil {
				t.Fatal(err)
			}
			if err := put(path); err != nil {
				t.Fatal(err)
			}
			s, err := Open(dir)
			if err == nil {
				s.Close()
			}
			if !errors.Is(err, ErrNotFile) || !strings.HasPrefix(err.Error(), path+" is "+kind+" where a file of the store should be") {
				t.Errorf("%s in place of %s: %v", kind, name, err)
			}
			if err := errors.Join(os.Remove(path), os.Rename(aside, path)); err != nil {
				t.Fatal(err)
			}
		}
	}
	// A symbolic link to a file is accepted, and so are unrelated directories.
	path, aside := filepath.Join(dir, "meta.db"), filepath.Join(t.TempDir(), "aside")
	if err := errors.Join(os.Rename(path, aside), os.Symlink(aside, path), os.Mkdir(filepath.Join(dir, "wal", "lost+found"), 0o700)); err != nil {
		t.Fatal(err)
	}
	if err := CheckEntries(dir); err != nil {
		t.Error(err)
	}
	if err := os.RemoveAll(filepath.Join(dir, "wal")); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "wal"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := CheckEntries(dir); !errors.Is(err, ErrNotFile) || !strings.Contains(err.Error(), "is a file where a directory of the store should be") {
		t.Errorf("a file in place of wal: %v", err)
	}
}

// A store directory may be the root of a file system, with an unreadable lost+found.
func TestLostAndFound(t *testing.T) {
	dir := fill(t, nil)
	put := func(dir string) {
		t.Helper()
		path := filepath.Join(dir, "lost+found")
		if err := errors.Join(os.MkdirAll(path, 0o700), os.Symlink("nowhere", filepath.Join(path, "#12")), os.Chmod(path, 0)); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = os.Chmod(path, 0o700) })
	}
	put(dir)
	s := open(t, dir)
	if st := must(s.Stat()); len(st.Damage) > 0 {
		t.Errorf("stat: %v", st.Damage)
	}
	backup := filepath.Join(t.TempDir(), "backup")
	must(s.Backup(t.Context(), backup, BackupOptions{}))
	to := t.TempDir()
	put(to)
	must(Restore(t.Context(), backup, to, RestoreOptions{}))
	if r := must(open(t, to).Verify()); len(r.Damage) > 0 || r.Messages == 0 {
		t.Errorf("restored: %+v", r)
	}
	if _, err := Restore(t.Context(), backup, to, RestoreOptions{}); !errors.Is(err, ErrExists) {
		t.Errorf("restored over a store: %v", err)
	}
	if left := Leftovers(to); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
}
