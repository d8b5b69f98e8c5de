package msgstore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"testing"

	"petiole/storage"
)

// The entry count in a bbolt page has no checksum, and lowering it hides the page's last values.
// The store must detect that for the state machine's key-value entries.
func TestFlippedCountHidesNoKeyedState(t *testing.T) {
	const element, countBeforeElements = 16, 6
	for _, size := range []int{10, 1500} { // small values put the bucket inline in the root page; large ones give it a page of its own
		for keys := 2; keys <= 3; keys++ {
			t.Run(fmt.Sprint(keys, "x", size), func(t *testing.T) {
				dir, o := t.TempDir(), Options{Log: quiet(), Inherited: true, noSync: true}
				s, err := Open(dir, o)
				noError(t, err)
				var kvs []storage.KV
				for i := range keys {
					kvs = append(kvs, storage.KV{Key: fmt.Sprintf("<key %d>", i), Value: make([]byte, size)})
				}
				s.Freeze(1, kvs)
				noError(t, s.Checkpoint())
				want := dump(t, s)
				noError(t, s.Close())
				file, err := os.ReadFile(s.disk.path)
				parts := bytes.Split(file, []byte("<key 0>"))
				for _, p := range parts[:len(parts)-1] {
					binary.NativeEndian.PutUint16(p[len(p)-keys*element-countBeforeElements:], uint16(keys^2))
				}
				noError(t, errors.Join(err, os.WriteFile(s.disk.path, file, 0o600)))
				if s, err = Open(dir, o); err == nil {
					s.Close()
				}
				if !errors.Is(err, storage.ErrCorrupt) {
					t.Errorf("Open returns %v", err)
				}
				_, err = Salvage(dir, SalvageOptions{Log: quiet()})
				noError(t, err)
				if dump(t, openSliced(t, dir)) != want {
					t.Error("the repair has lost values")
				}
			})
		}
	}
}
