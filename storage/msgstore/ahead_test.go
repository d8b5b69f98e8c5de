package msgstore

import (
	"bytes"
	"testing"
	"unsafe"

	"go.etcd.io/bbolt"

	"petiole/storage"
	"petiole/storage/internal/boltfile"
)

// Read-ahead is given the very pages of the next chunks, however reuse has scattered them.
func TestLeavesOfAScatteredFile(t *testing.T) {
	s := openFast(t, t.TempDir())
	for i := range 30 {
		fillMessages(t, s, 200, 450, "a")
		s.Purge("", 0, 1000)
		checkpoint(t, s, storage.LSN(1+i))
	}
	noError(t, s.disk.view(func(tx *bbolt.Tx) error {
		c := tx.Bucket(bucketMsgs).Cursor()
		k, v := seekChunk(c, s.State().First+100)
		leaves := boltfile.Leaves(c.Bucket(), k, 30)
		if len(leaves) != 30 {
			t.Fatalf("%d leaves", len(leaves))
		}
		for i, leaf := range leaves[:len(leaves)-1] {
			for more := true; more; more = bytes.Compare(k, leaves[i+1].Key) < 0 {
				if at := int64(uintptr(unsafe.Pointer(&v[0])) - tx.DB().Info().Data); at < leaf.Offset || at >= leaf.Offset+2*pageSize {
					t.Fatalf("chunk %x is at %d, its leaf at %d", k, at, leaf.Offset)
				}
				k, v = c.Next()
			}
		}
		return nil
	}))
}
