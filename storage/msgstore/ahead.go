package msgstore

import (
	"cmp"
	"encoding/binary"
	"os"
	"slices"
	"sync/atomic"

	"go.etcd.io/bbolt"

	"petiole/storage"
	"petiole/storage/internal/boltfile"
)

// bbolt disables the kernel's read-ahead. That would not help for long anyway: once a file reuses
// pages, consecutive messages lie anywhere in it. So a sequential reader asks the tree for its next leaves.

const (
	// aheadMin is the fewest messages that a read must request to count as sequential and trigger
	// read-ahead.
	aheadMin = 64
	// aheadBytes is the size of one read-ahead.
	aheadBytes = 1 << 20
)

// windows holds ranges of chunks in which a reader needs no further read-ahead, for a few readers at once.
type windows struct {
	spans [8]atomic.Pointer[storage.Span]
	next  atomic.Uint32
}

func (w *windows) has(key uint64) bool {
	for i := range w.spans {
		if s := w.spans[i].Load(); s != nil && s.First <= key && key <= s.Last {
			return true
		}
	}
	return false
}

func (w *windows) add(s storage.Span) { w.spans[w.next.Add(1)%uint32(len(w.spans))].Store(&s) }

// prefetch starts reading the chunks that follow the chunk k, v, unless it has done so lately.
func (ds *diskStore) prefetch(tx *bbolt.Tx, k, v []byte) {
	if len(k) != 8 || ds.ahead.has(binary.BigEndian.Uint64(k)) {
		return
	}
	ds.fileOnce.Do(func() { ds.file, _ = os.Open(ds.path) }) // ignore an error, because reading works without read-ahead
	if ds.file == nil {
		return
	}
	// Only a leaf itself says how long it is. Assume that each has two chunks like this one.
	page := int64(ds.db.Info().PageSize)
	length := (2*int64(len(v))/page + 1) * page
	leaves := boltfile.Leaves(tx.Bucket(bucketMsgs), k, int(max(aheadBytes/length, 2)))
	if len(leaves) == 0 {
		return
	}
	if again := leaves[len(leaves)*3/4].Key; len(again) == 8 {
		ds.ahead.add(storage.Span{First: binary.BigEndian.Uint64(k), Last: binary.BigEndian.Uint64(again)})
	}
	slices.SortFunc(leaves, func(a, b boltfile.Leaf) int { return cmp.Compare(a.Offset, b.Offset) })
	from := leaves[0].Offset
	for i, l := range leaves[1:] {
		if end := leaves[i].Offset + length; l.Offset > end {
			readAhead(ds.file, from, end-from)
			from = l.Offset
		}
	}
	readAhead(ds.file, from, leaves[len(leaves)-1].Offset+length-from)
}
