package vfs

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestPinShrinksOnlyOrphans(t *testing.T) {
	const size = 3 * freeStep
	for _, tc := range []struct {
		name                  string
		removed, linked, read bool
		want                  int64
	}{
		{name: "removed", removed: true, want: freeStep},
		{name: "kept", want: size},
		{name: "second name", removed: true, linked: true, want: size},
		{name: "reader", removed: true, read: true, want: size},
	} {
		t.Run(tc.name, func(t *testing.T) {
			check := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			path := filepath.Join(t.TempDir(), "file")
			check(os.WriteFile(path, nil, 0o600))
			check(os.Truncate(path, size))
			flag := unix.O_PATH // an O_PATH descriptor shows the file's length, but does not count as having the file open
			if tc.read {
				flag = os.O_RDONLY
			}
			f, err := os.OpenFile(path, flag, 0)
			check(err)
			defer f.Close()
			check(Pin(t.Context(), path, func() error {
				if tc.linked {
					check(os.Link(path, path+".copy"))
				}
				if tc.removed {
					check(os.Remove(path))
				}
				return nil
			}))
			fi, err := f.Stat()
			check(err)
			if fi.Size() != tc.want {
				t.Errorf("%d bytes are left, want %d", fi.Size(), tc.want)
			}
		})
	}
}
