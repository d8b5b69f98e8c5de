package auth_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/nats-io/nkeys"

	"petiole/internal/testkit/linktest"
	"petiole/storage"
	"petiole/sync/auth"
)

func TestDeviceKey(t *testing.T) {
	dir := t.TempDir()
	a, err := auth.LoadDevice(dir, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	name := filepath.Join(dir, auth.DeviceFile)
	st, err := os.Stat(name)
	if err != nil || st.Mode().Perm() != 0o600 {
		t.Fatalf("mode %v, %v", st.Mode(), err)
	}
	if err := os.Chmod(name, 0o644); err != nil {
		t.Fatal(err)
	}
	b, err := auth.LoadDevice(dir, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	pa, _ := a.PublicKey()
	pb, _ := b.PublicKey()
	if pa != pb || !nkeys.IsValidPublicUserKey(pa) {
		t.Errorf("keys %s and %s", pa, pb)
	}
	if st, _ := os.Stat(name); st.Mode().Perm() != 0o600 {
		t.Errorf("mode %v after loading", st.Mode())
	}
	if left, _ := filepath.Glob(filepath.Join(dir, "."+auth.DeviceFile+"*")); len(left) != 0 {
		t.Errorf("left over: %v", left)
	}
	if err := os.WriteFile(name, []byte("SUnonsense"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := auth.LoadDevice(dir, nil, nil); !errors.Is(err, auth.ErrDeviceKey) || !strings.Contains(err.Error(), "restore the file") {
		t.Errorf("a broken key gives %v", err)
	}
}

// Concurrent calls of LoadDevice get the same key. This happens if the edge starts while `edge
// join` runs.
func TestOneDeviceKey(t *testing.T) {
	for range 20 {
		dir := t.TempDir()
		var (
			wg  sync.WaitGroup
			ids [4]string
		)
		for i := range ids {
			wg.Go(func() {
				kp, err := auth.LoadDevice(dir, nil, nil)
				if err == nil {
					ids[i], err = kp.PublicKey()
				}
				if err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		for _, id := range ids {
			if now := idOf(t, dir, linktest.NewStates()); id != now {
				t.Fatalf("one has %s, the file %s", id, now)
			}
		}
		if files, _ := os.ReadDir(dir); len(files) != 1 {
			t.Fatalf("left over: %v", files)
		}
	}
}

// idOf loads the key in dir and returns its id.
func idOf(t *testing.T, dir string, kept *linktest.States) string {
	t.Helper()
	kp, err := auth.LoadDevice(dir, kept, nil)
	if err != nil {
		t.Fatal(err)
	}
	id, err := kp.PublicKey()
	if err != nil {
		t.Fatal(err)
	}
	return id
}

func TestDeviceKeyRepaired(t *testing.T) {
	t.Parallel()
	dir, kept := t.TempDir(), linktest.NewStates()
	name := filepath.Join(dir, auth.DeviceFile)
	id := idOf(t, dir, kept)
	good, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	for bit := range len(good) * 8 {
		bad := append([]byte(nil), good...)
		bad[bit/8] ^= 1 << (bit % 8)
		if err := os.WriteFile(name, bad, 0o600); err != nil {
			t.Fatal(err)
		}
		if got := idOf(t, dir, kept); got != id {
			t.Fatalf("bit %d of byte %d flipped: another identity", bit%8, bit/8)
		}
		if got := idOf(t, dir, linktest.NewStates()); got != id {
			t.Fatalf("bit %d of byte %d flipped: another identity at the second start", bit%8, bit/8)
		}
	}
	for n := range len(good) {
		if err := os.WriteFile(name, good[:n], 0o600); err != nil {
			t.Fatal(err)
		}
		if got := idOf(t, dir, kept); got != id {
			t.Fatalf("cut to %d bytes: another identity", n)
		}
		if now, err := os.ReadFile(name); err != nil || string(now) != string(good) && n < len(good)-1 {
			t.Fatalf("cut to %d bytes: the file is not restored (%v)", n, err)
		}
	}
	if st, err := os.Stat(name); err != nil || st.Mode().Perm() != 0o600 {
		t.Errorf("the restored file: %v, %v", st.Mode(), err)
	}

	// The backup is updated to match the key file, both when the file is replaced and when a new
	// key is generated.
	other := t.TempDir()
	want := idOf(t, other, linktest.NewStates())
	b, err := os.ReadFile(filepath.Join(other, auth.DeviceFile))
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(name, b, 0o600); err != nil {
		t.Fatal(err)
	}
	if got := idOf(t, dir, kept); got != want {
		t.Error("the copy counts more than the file")
	}
	if err := os.Remove(name); err != nil {
		t.Fatal(err)
	}
	fresh := idOf(t, dir, kept)
	if fresh == want {
		t.Error("a key that was moved away is back")
	}
	if err := os.WriteFile(name, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if got := idOf(t, dir, kept); got != fresh {
		t.Error("the copy is not of the new key")
	}
}

func TestDeviceKeyWithoutCopy(t *testing.T) {
	dir := t.TempDir()
	name := filepath.Join(dir, auth.DeviceFile)
	kept := linktest.NewStates()
	damage := func() {
		t.Helper()
		if err := os.WriteFile(name, []byte("SUnonsense"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	damage()
	if _, err := auth.LoadDevice(dir, kept, nil); !errors.Is(err, auth.ErrDeviceKey) {
		t.Errorf("no copy: %v", err)
	}
	if err := os.Remove(name); err != nil {
		t.Fatal(err)
	}
	// With a full disk or a damaged database, the key loads without a backup.
	for _, fail := range []error{syscall.ENOSPC, storage.ErrCorrupt} {
		kept.PutError = fail
		idOf(t, dir, kept)
	}
	kept.PutError = storage.ErrFailed
	if _, err := auth.LoadDevice(dir, kept, nil); !errors.Is(err, storage.ErrFailed) {
		t.Errorf("a write that failed: %v", err)
	}
	kept.PutError = nil
	idOf(t, dir, kept)
	for k := range kept.Values {
		kept.Values[k] = []byte("SUnonsense")
	}
	damage()
	if _, err := auth.LoadDevice(dir, kept, nil); !errors.Is(err, auth.ErrDeviceKey) {
		t.Errorf("both are damaged: %v", err)
	}
	if left, err := os.ReadFile(name); err != nil || string(left) != "SUnonsense" {
		t.Errorf("the damaged file is not left alone: %q, %v", left, err)
	}
}
