package exports

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"petiole/internal/jetstream/stream"
	"petiole/storage"
	"petiole/storage/metadb"
)

// A stream stores the position of each edge's export atomically with the messages. If damage lost a
// position or restored an older one, the edge would resend messages that the stream already has. So
// the meta database keeps a copy of each position. The copy is written before the checkpoint, which
// may not finish, so it holds the values for two checkpoints:
//
//	key    group in decimal "/" edge "/" uid in hex
//	value  ┌────────────┬────────┬──────────┐┌────────────┬────────┬──────────┐
//	       │ LSN uvarint│ length │ position ││ the same, previous checkpoint  │
//	       └────────────┴────────┴──────────┘└────────────┴────────┴──────────┘
//
// The valid copy is the newest one whose LSN the store's checkpoint has reached.
const bucketPositions = "positions"

// posCopy is the meta database's backup of an export position, as of one checkpoint.
type posCopy struct {
	lsn   storage.LSN
	value []byte // encoded as in the store
}

func appendCopies(dst []byte, copies ...posCopy) []byte {
	for _, c := range copies {
		dst = binary.AppendUvarint(dst, uint64(c.lsn))
		dst = binary.AppendUvarint(dst, uint64(len(c.value)))
		dst = append(dst, c.value...)
	}
	return dst
}

func parseCopies(b []byte) (list []posCopy, err error) {
	for len(b) > 0 {
		lsn, n := binary.Uvarint(b)
		if n <= 0 {
			return nil, storage.ErrCorrupt
		}
		b = b[n:]
		size, n := binary.Uvarint(b)
		if n <= 0 || size > uint64(len(b)-n) {
			return nil, storage.ErrCorrupt
		}
		list = append(list, posCopy{storage.LSN(lsn), b[n : n+int(size)]})
		b = b[n+int(size):]
	}
	return list, nil
}

// newestCopy returns the newest backup of an export position whose LSN does not exceed the argument
// at.
func newestCopy(list []posCopy, at storage.LSN) (best posCopy, ok bool) {
	for _, c := range list {
		if c.lsn <= at && (!ok || c.lsn > best.lsn) {
			best, ok = c, true
		}
	}
	return best, ok
}

func positionKey(g storage.GroupID, key string) string {
	return strconv.FormatUint(uint64(g), 10) + "/" + strings.TrimPrefix(key, stream.PrefixPos)
}

// CopyPositions backs up, in the meta database, the export positions that the coming checkpoint at
// lsn will write. applied is the LSN of the store's current checkpoint.
func CopyPositions(meta *metadb.DB, g storage.GroupID, lsn, applied storage.LSN, positions []storage.KV) error {
	var kvs []metadb.KV
	for _, kv := range positions {
		put := metadb.KV{Key: positionKey(g, kv.Key)}
		if kv.Value != nil {
			list := []posCopy{{lsn, kv.Value}}
			b, err := meta.Get(bucketPositions, put.Key)
			if err == nil {
				if had, err := parseCopies(b); err == nil {
					if c, ok := newestCopy(had, applied); ok && c.lsn != lsn {
						list = append(list, c)
					}
				}
			} else if !errors.Is(err, storage.ErrNotFound) && !errors.Is(err, storage.ErrCorrupt) {
				return err
			}
			put.Value = appendCopies(nil, list...)
		}
		kvs = append(kvs, put)
	}
	err := meta.Put(bucketPositions, kvs...)
	if errors.Is(err, storage.ErrCorrupt) { // the meta database is damaged: stop, so that the next start salvages it
		err = fmt.Errorf("%w: %w", storage.ErrFailed, err)
	}
	if err != nil {
		return fmt.Errorf("copying the positions of exports: %w", err)
	}
	return nil
}

// EachPosition calls fn with the backup of each of a stream's export positions. It uses the backup
// that matches the checkpoint with the LSN at. It calls damaged for unreadable backups.
func EachPosition(meta *metadb.DB, g storage.GroupID, at storage.LSN, fn func(export string, value []byte), damaged func(key string, err error)) error {
	prefix := positionKey(g, "")
	return meta.ForEachIntact(bucketPositions, prefix, func(key string, value []byte) error {
		if list, err := parseCopies(value); err == nil {
			if c, ok := newestCopy(list, at); ok {
				fn(strings.TrimPrefix(key, prefix), c.value)
			}
		}
		return nil
	}, damaged)
}

// DropLaterPositions removes the backups that belong to checkpoints after the LSN at. A repaired stream
// continues without those positions. If a later start restored them, its replay would refuse the
// batches that the stream has acknowledged since.
func DropLaterPositions(meta *metadb.DB, g storage.GroupID, at storage.LSN) error {
	var kvs []metadb.KV
	err := meta.ForEachIntact(bucketPositions, positionKey(g, ""), func(key string, value []byte) error {
		list, _ := parseCopies(value) // an unreadable backup is never restored
		n := len(list)
		list = slices.DeleteFunc(list, func(c posCopy) bool { return c.lsn > at })
		if len(list) < n {
			kvs = append(kvs, metadb.KV{Key: key, Value: appendCopies(nil, list...)})
		}
		return nil
	}, func(string, error) {})
	if err != nil || len(kvs) == 0 {
		return err
	}
	return meta.Put(bucketPositions, kvs...)
}

// DropPositions removes the backups of a deleted stream's export positions.
func DropPositions(meta *metadb.DB, g storage.GroupID) error {
	var kvs []metadb.KV
	drop := func(key string) { kvs = append(kvs, metadb.KV{Key: key}) }
	err := meta.ForEachIntact(bucketPositions, positionKey(g, ""),
		func(key string, _ []byte) error { drop(key); return nil }, func(key string, _ error) { drop(key) })
	if err != nil || len(kvs) == 0 {
		return err
	}
	return meta.Put(bucketPositions, kvs...)
}
