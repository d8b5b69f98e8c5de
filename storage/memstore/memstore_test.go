package memstore

import (
	"testing"

	_ "petiole/internal/testkit/seeded"
	"petiole/internal/testkit/storetest"
	"petiole/storage"
)

func TestStore(t *testing.T) {
	storetest.Run(t, storetest.Harness{
		Open: func(string) (storage.Store, error) { return New(), nil },
		Dir:  func() string { return "" },
	})
}

func BenchmarkAppend(b *testing.B) {
	storetest.BenchmarkAppend(b, New())
}
