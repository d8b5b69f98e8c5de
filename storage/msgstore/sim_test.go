package msgstore

import (
	"log/slog"
	"testing"

	"petiole/internal/testkit/storetest"
	"petiole/storage"
)

// TestCrashes cuts the power within checkpoints, between them, and while a store
// is being made.
func TestCrashes(t *testing.T) {
	n := 0
	storetest.Crashes(t, 60, func(dir string, oldest storage.LSN) (storage.Store, error) {
		n++
		o := Options{WALOldest: oldest, Inherited: true, KeepStamps: mostly(), Log: slog.New(slog.DiscardHandler)}
		if n%3 > 0 {
			// Use as many separate transactions as possible.
			o.slice, o.lazy = 300, true
		}
		if n%2 == 0 {
			o.Compress = mostly()
		}
		s, err := Open(dir, o)
		if err == nil && n%5 < 2 {
			s.disk.reserve, s.disk.maxSparse = int64(n%5)*8*pageSize, 0 // as after a large removal
		}
		return s, err
	})
}
