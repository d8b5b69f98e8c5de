package msgstore

import (
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"testing"

	"go.etcd.io/bbolt"

	"petiole/internal/testkit/storetest"
	"petiole/storage"
)

func TestMain(m *testing.M) { os.Exit(storetest.RunInMemory(m)) }

func TestStore(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	var n, opened atomic.Int64
	storetest.Run(t, storetest.Harness{
		Open: func(dir string) (storage.Store, error) {
			// Alternate between stores that load their subjects on opening and on demand.
			return Open(dir, Options{
				noSync: true, lazy: opened.Add(1)%2 == 0, slice: []int{0, 100}[opened.Load()/2%2],
				Compress:   []func() bool{nil, nil, nil, always, mostly()}[opened.Load()%5],
				KeepStamps: []func() bool{nil, always, mostly()}[opened.Load()/3%3],
				Inherited:  true, Strict: opened.Load()%3 > 0, Damaged: func(err error) { t.Errorf("an intact store reports %v", err) },
			})
		},
		Dir:     func() string { return filepath.Join(root, strconv.FormatInt(n.Add(1), 10)) },
		Durable: true,
	})
}

func (s *Store) dir() string { return filepath.Dir(s.disk.path) }

// used returns the file's size up to the last page ever used.
func used(tb testing.TB, s *Store) int64 {
	tb.Helper()
	st, err := os.Stat(s.disk.path)
	if err != nil {
		tb.Fatal(err)
	}
	var n int64
	if err := s.disk.view(func(tx *bbolt.Tx) error {
		n = min(st.Size(), tx.Size())
		return nil
	}); err != nil {
		tb.Fatal(err)
	}
	return n
}
