package msgstore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sort"

	"go.etcd.io/bbolt"

	"petiole/storage"
	"petiole/storage/internal/memtable"
)

// shipMessages is the most messages that Ship reads in one transaction.
const shipMessages = 8192

// Ship writes a snapshot of a checkpoint for [Receive], and returns its LSN, which is at least what
// Applied returned before the call. It sends only the messages that the receiver lacks; see
// [offer]. settings reach [ReceiveOptions.Settings] before the first message.
//
// Appends, checkpoints and compactions continue meanwhile. Ship reads messages in batches, and
// holds no transaction or lock while it writes. The transaction that finds the last message also
// reads the deletions and the state machine's key-value entries, so the snapshot is of the
// checkpoint that this transaction sees. If the receiver stays slower than the store's writer, Ship
// runs until ctx ends. The caller must then unblock conn.
//
// Damaged data is never sent: Ship fails with storage.ErrCorrupt and leaves the snapshot
// incomplete.
func (s *Store) Ship(ctx context.Context, conn io.ReadWriter, settings []byte) (storage.LSN, error) {
	sh := sender{ds: s.disk, lsn: s.Applied(), out: newSnapshotWriter(ctx, conn), in: snapshotReader{r: conn}}
	if err := sh.run(s, settings); err != nil {
		return 0, fmt.Errorf("ship %s: %w", s.disk.path, err)
	}
	return sh.lsn, nil
}

// sender holds the state of a running Ship.
type sender struct {
	ds      *diskStore
	out     *snapshotWriter
	in      snapshotReader
	base    uint64     // the last sequence that the receiver may have
	shipped uint64     // number of messages that were sent, or that the receiver already had
	next    uint64     // the first sequence not read yet
	records rawRecords // the messages read in the latest transaction

	// The following fields describe the checkpoint that the latest read transaction saw. Only the
	// last transaction of the transfer sets the fields gone and kvs.
	lsn  storage.LSN
	st   storage.State
	gone *memtable.GapSet
	kvs  []storage.KV
}

func (sh *sender) run(s *Store, settings []byte) error {
	var erased []uint64
	defer s.erased.watch(&erased)()
	waste, err := s.Waste()
	if err != nil {
		return err
	}
	size := min(waste.Used, 2*waste.After) // twice the estimated compacted size: messages of some sizes fill only half of each page
	sh.out.item(frameSize, uint64(size+waste.Live-waste.Stored), uint64(size))
	sh.out.frame = appendString(sh.out.frame, settings)
	if sh.base, err = sh.request(); err != nil {
		return err
	}
	for sh.gone == nil {
		err := errors.Join(sh.out.err, s.writable(), sh.ds.strict.damage())
		if err == nil {
			err = sh.ds.view(sh.read)
		}
		if err == nil {
			err = sh.sendSlice()
		}
		if err != nil {
			return err
		}
	}
	if err := sh.sendGaps(); err != nil {
		return err
	}
	for _, seq := range s.erased.take(&erased) {
		if seq <= sh.st.Last {
			sh.out.item(frameErased, seq)
		}
	}
	return sh.out.end(sh.lsn, sh.st, sh.kvs)
}

// request sends the frame that is being built, and returns the receiver's response.
func (sh *sender) request() (uint64, error) {
	sh.out.flush()
	if sh.out.err != nil {
		return 0, sh.out.err
	}
	kind, c, err := sh.in.next()
	n, _, ok := uvarint(c)
	if err == nil && (kind != frameResponse || !ok) {
		err = errLayout
	}
	if err != nil { // do not wrap err: a damaged response must not look like damage to this store
		return 0, fmt.Errorf("the receiver has not answered; see its log: %v", err)
	}
	return n, nil
}

// read copies the next batch of messages out of the file.
func (sh *sender) read(tx *bbolt.Tx) error {
	ds := sh.ds
	lsn, st, _, spans, err := ds.readState(tx)
	if err != nil {
		return err
	}
	if lsn < sh.lsn {
		return ds.corruptIndex("summary of the store", ErrStale)
	}
	sh.lsn, sh.st = lsn, st
	sh.records = rawRecords{rs: sh.records.rs[:0]}
	live := &liveness{ds: ds, b: tx.Bucket(bucketGone), st: st, spans: spans}
	cur := tx.Bucket(bucketMsgs).Cursor()
	var ck chunk
	for ; ; sh.next++ {
		if sh.next, err = live.next(sh.next); err != nil {
			return err
		}
		if sh.next > st.Last || sh.records.full(shipMessages, ds.slice, 0) {
			break
		}
		if ck.n == 0 || sh.next > ck.last() {
			k, v := seekChunk(cur, sh.next)
			if ck, err = ds.openChunk(k, v); err != nil {
				return ds.corrupt(sh.next, err)
			}
			ds.prefetch(tx, k, v)
		}
		i, ok := ck.find(sh.next)
		if !ok {
			return ds.corrupt(sh.next, errors.New("it is missing"))
		}
		sh.records.add(ck.base, sh.next, ck.record(i))
	}
	sh.records.copyOut(nil)
	if sh.next <= st.Last {
		return nil
	}
	return sh.readEnd(tx, spans)
}

// next returns the first sequence from seq on that holds a message. If there is none, it returns
// the store's last sequence plus one.
func (l *liveness) next(seq uint64) (uint64, error) {
	for seq = max(seq, l.st.First); seq <= l.st.Last; seq++ {
		if ok, err := l.exists(seq); ok || err != nil {
			return seq, err
		}
		i := sort.Search(len(l.spans), func(i int) bool { return l.spans[i].Last >= seq })
		if i < len(l.spans) && l.spans[i].First <= seq {
			seq = l.spans[i].Last
		}
	}
	return seq, nil
}

// readEnd copies the deletions and the state machine's key-value entries. Their size is no concern,
// because an open stream holds both in memory anyway.
func (sh *sender) readEnd(tx *bbolt.Tx, spans []memtable.Span) error {
	ds := sh.ds
	pages, bad := ds.readPages(tx, nil)
	if bad > 0 {
		return ds.corruptIndex("index of deleted messages", errChecksum)
	}
	if err := ds.checkKeys(tx); err != nil {
		return err
	}
	sh.gone = memtable.NewGapSet(pages, spans)
	return tx.Bucket(bucketKV).ForEach(func(k, v []byte) error {
		value, _, err := ds.openKV(k, v)
		if err != nil {
			return ds.corruptIndex(fmt.Sprintf("state under key %q", k), err)
		}
		sh.kvs = append(sh.kvs, storage.KV{Key: string(k), Value: bytes.Clone(value)})
		return nil
	})
}

// sendSlice sends the messages that sender.read has copied. Before them it reports all sequences
// below the store's first as deleted, so that the receiver's store stays within the stream's
// limits.
func (sh *sender) sendSlice() error {
	sh.out.item(frameGaps, 0, sh.st.First-1)
	msgs, err := sh.ds.decode(nil, sh.records.rs)
	if err != nil {
		return err
	}
	sh.shipped += uint64(len(msgs))
	if n := sort.Search(len(msgs), func(i int) bool { return msgs[i].Seq > sh.base }); n > 0 {
		sh.out.offer(msgs[:n])
		if has, err := sh.request(); err != nil {
			return err
		} else if has == 1 {
			msgs = msgs[n:]
		}
	}
	for i := range msgs {
		sh.out.message(&msgs[i])
	}
	return nil
}

// sendGaps sends all ranges of deleted sequences between the first and the last message, if any
// message was deleted after it was sent.
func (sh *sender) sendGaps() error {
	var msgs uint64
	for seq := sh.st.First; seq <= sh.st.Last; {
		next, ok := sh.gone.Next(seq, sh.st.Last)
		if ok {
			msgs++
		} else {
			next = sh.st.Last + 1
		}
		if next > seq && sh.shipped != sh.st.Msgs {
			sh.out.item(frameGaps, seq, next-1)
		}
		seq = next + 1
	}
	if msgs != sh.st.Msgs {
		return sh.ds.corruptIndex("index of deleted messages", fmt.Errorf("it leaves %d messages of %d", msgs, sh.st.Msgs))
	}
	return nil
}

// ShipFrom is like [Store.Ship], for any store that does not change meanwhile. It sends the current
// messages as the state at lsn. It also sends the store's key-value entries, with the changes in
// kvs applied as in Freeze. It sends every message and needs no responses.
func ShipFrom(ctx context.Context, w io.Writer, s storage.Store, lsn storage.LSN, kvs []storage.KV) error {
	out, st := newSnapshotWriter(ctx, w), s.State()
	kvs, err := mergeKVs(s, kvs)
	if err == nil {
		err = s.Range(st.First, func(m storage.Message) bool {
			out.message(&m)
			return out.err == nil
		})
	}
	if err == nil {
		err = out.end(lsn, st, kvs)
	}
	if err != nil {
		return fmt.Errorf("ship message store: %w", err)
	}
	return nil
}

// mergeKVs returns the key-value entries of s with the changes applied.
func mergeKVs(s storage.Store, changes []storage.KV) (all []storage.KV, err error) {
	values := map[string][]byte{}
	err = s.KVs("", func(key string, value []byte) error {
		values[key] = value
		return nil
	})
	for _, kv := range changes {
		values[kv.Key] = kv.Value
		if kv.Value == nil {
			delete(values, kv.Key)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		all = append(all, storage.KV{Key: key, Value: values[key]})
	}
	return all, err
}
