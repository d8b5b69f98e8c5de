package msgstore

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"go.etcd.io/bbolt"

	"petiole/storage"
	"petiole/storage/internal/boltfile"
	"petiole/storage/internal/memtable"
)

const (
	// rewriteSlice is the number of bytes written to a new file in one transaction. bbolt needs
	// several times that much memory for the transaction.
	rewriteSlice = 4 << 20
	// repairSuffix and compactSuffix mark files that are still being written. Open removes any that
	// a crash left.
	repairSuffix  = ".repair"
	compactSuffix = ".compact"
)

// removeLeftovers removes the unfinished files that an interrupted repair or compaction left next
// to the file at path. They hold no data that cannot be recreated.
func removeLeftovers(path string) error {
	for _, suffix := range []string{repairSuffix, compactSuffix} {
		for _, name := range []string{path + suffix, path + suffix + ".new"} {
			if err := os.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return fmt.Errorf("remove temporary file: %w", err)
			}
		}
	}
	return nil
}

// rewriter builds a new store file under a temporary name, in transactions of bounded size. The
// file is unusable until close. A failed write or sync is storage.ErrFailed, as for any file,
// unless the disk is full.
type rewriter struct {
	ds    *diskStore
	tx    *bbolt.Tx
	mem   arena
	size  int // bytes added to the current transaction
	total int64
	// chunks takes the messages. Each keeps its form, plain or compressed, so the new file needs
	// neither more space nor a newer program than the old one.
	chunks *packer
	tail   tail
}

// newRewriter creates the file at path for the store with that identity.
func newRewriter(path string, uid [16]byte, m mapping) (*rewriter, error) {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	// Commits do not sync. The rewriter calls sync where needed.
	db, err := openFile(path, true, m, layout(uid))
	if err != nil {
		return nil, asFailed(err)
	}
	db.NoGrowSync = true // growing the file does not sync either
	w := &rewriter{ds: newDiskStore(path, db)}
	w.ds.seals(uid)
	w.chunks = w.ds.newPacker(w, &w.mem)
	return w, nil
}

// guard runs fn under boltfile.Guard.
func (w *rewriter) guard(fn func() error) error {
	err := boltfile.Guard(w.ds.path, fn)
	if ce := (*storage.CorruptError)(nil); errors.As(err, &ce) && ce.File == w.ds.path {
		// Data that was just written cannot be read back, so the disk is failing.
		return fmt.Errorf("%w: %s", storage.ErrFailed, ce.Error())
	}
	return err
}

func (w *rewriter) bucket(name []byte) (*bbolt.Bucket, error) {
	if w.tx == nil {
		tx, err := w.ds.db.Begin(true)
		if err != nil {
			return nil, err
		}
		w.tx = tx
	}
	b := w.tx.Bucket(name)
	b.FillPercent = 1 // keys arrive in order, so pages need no spare room
	return b, nil
}

// put stores copies of a key and its value in a bucket. The value must already contain its
// checksum.
func (w *rewriter) put(bucket, key, value []byte) error {
	v := append(w.mem.take(len(value)), value...)
	return w.putOwned(bucket, key, v)
}

// putOwned is like put, but does not copy v, which must not change afterwards.
func (w *rewriter) putOwned(bucket, key, v []byte) error {
	b, err := w.bucket(bucket)
	if err != nil {
		return err
	}
	if err := b.Put(key, v); err != nil {
		return fmt.Errorf("bucket %q: %w", bucket, err)
	}
	w.size += len(key) + len(v)
	w.total += int64(len(key) + len(v))
	return nil
}

func (w *rewriter) chunkBase(seq uint64) (uint64, error) {
	b, err := w.bucket(bucketMsgs)
	if err != nil {
		return 0, err
	}
	return w.tail.base(b, seq)
}

func (w *rewriter) putChunk(base, last uint64, v []byte) error {
	b, err := w.bucket(bucketMsgs)
	if err != nil {
		return err
	}
	w.size += 8 + len(v)
	w.total += int64(8 + len(v))
	if err := w.ds.putChunk(b, base, v, w.chunks.stamped); err != nil || len(v) < tailBytes {
		return err
	}
	return w.tail.put(b, w.ds.msgs, last+1)
}

// slice commits the current transaction if it has become large.
func (w *rewriter) slice() error {
	if w.size < rewriteSlice {
		return nil
	}
	return w.commit()
}

func (w *rewriter) commit() error {
	w.size = 0
	w.mem.reset()
	if w.tx == nil {
		return nil
	}
	tx := w.tx
	w.tx = nil
	if err := boltfile.Commit(tx); err != nil {
		_ = tx.Rollback() // ignore the error of Rollback: the commit's error is more useful
		return asFailed(err)
	}
	w.ds.count(tx)
	return nil
}

// sync makes the committed transactions durable.
func (w *rewriter) sync() error {
	if err := boltfile.SyncDB(w.ds.db); err != nil {
		return asFailed(err)
	}
	return nil
}

// close commits, syncs and closes the file. The caller must have called putState.
func (w *rewriter) close() error {
	err := errors.Join(w.chunks.flush(), w.commit())
	if err == nil {
		err = w.sync()
	}
	return errors.Join(err, w.ds.close())
}

// abort closes and removes the file.
func (w *rewriter) abort() error {
	if w.tx != nil {
		_ = w.tx.Rollback() // the file is discarded anyway
		w.tx = nil
	}
	return errors.Join(w.ds.close(), os.Remove(w.ds.path))
}

// putState stores the counters and sequence range, which makes the file a valid store.
func (w *rewriter) putState(lsn storage.LSN, st storage.State, nextID uint64, spans []memtable.Span) error {
	return w.putOwned(bucketStore, bytes.Clone(keyState), w.ds.store.finish(keyState, encodeState(lsn, st, nextID, spans)))
}
