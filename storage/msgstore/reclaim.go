package msgstore

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"go.etcd.io/bbolt"

	"petiole/storage"
	"petiole/storage/internal/memtable"
)

// The space of deleted messages is reclaimed after the checkpoint that deletes them, in separate
// transactions that do not change the file's logical content. Chunks below the first message are
// dropped. A chunk in which less than half is still needed is rewritten, and merged with neighbours
// that are equally empty. sparse.go keeps track of the chunks to examine.
//
// bbolt writes its whole list of free pages with every commit. Freeing gigabytes would so take
// quadratic work, and slow all later commits. A checkpoint therefore frees only what the next ones
// need. The other chunks stay until their turn comes, or until a compaction leaves them behind.

const (
	// reclaimChunks is the maximum number of chunks that one transaction examines.
	reclaimChunks = 2048
	// reclaimBytes is the most that one transaction writes while reclaiming space. It may exceed
	// this by one chunk.
	reclaimBytes = 1 << 20
	// reclaimSlices is the number of transactions that even a small checkpoint may spend on reclaiming.
	reclaimSlices = 16
	// reserveBytes is the free space that a checkpoint makes in the file, if enough has been deleted.
	// It takes the largest checkpoint.
	reserveBytes = 64 << 20
)

// liveness answers whether a message exists, according to the state and the deletion bitmaps in the
// file.
type liveness struct {
	ds    *diskStore
	b     *bbolt.Bucket
	st    storage.State
	spans []memtable.Span
	no    uint64 // number of the cached deletion bitmap
	page  []byte // the cached bitmap; nil if no bits are set
	have  bool
}

func (ds *diskStore) liveness(tx *bbolt.Tx) (*liveness, error) {
	_, st, _, spans, err := ds.readState(tx)
	return &liveness{ds: ds, b: tx.Bucket(bucketGone), st: st, spans: spans}, err
}

// exists reports whether there is a message with that sequence.
func (l *liveness) exists(seq uint64) (bool, error) {
	if l.st.Msgs == 0 || seq < l.st.First || seq > l.st.Last {
		return false, nil
	}
	const bits = uint64(len(memtable.Page{}.Bits)) * 64
	if no := seq / bits; !l.have || no != l.no {
		key := seqKey(no)
		l.no, l.have, l.page = no, true, nil
		if v := l.b.Get(key); v != nil {
			c, err := l.ds.gone.open(key, v)
			if err == nil && uint64(len(c)) != bits/8 {
				err = errLayout
			}
			if err != nil {
				l.have = false
				return false, l.ds.corruptIndex("index of deleted messages", fmt.Errorf("%w: %w", errDamagedIndex, err))
			}
			l.page = c
		}
	}
	if l.page != nil && binary.LittleEndian.Uint64(l.page[seq%bits/64*8:])&(1<<(seq%64)) != 0 {
		return false, nil
	}
	i, _ := slices.BinarySearchFunc(l.spans, seq, func(s memtable.Span, q uint64) int {
		if s.Last < q {
			return -1
		}
		return 1
	})
	return i == len(l.spans) || l.spans[i].First > seq, nil
}

// reclaimer reclaims space, one transaction at a time.
type reclaimer struct {
	ds   *diskStore
	mem  arena
	more bool // another transaction is needed to finish reclaiming
	// limit is how many chunks the next transaction examines. It is below reclaimChunks after a lack of space.
	limit int
	// scale multiplies the size of a transaction, so that a long list of free pages is a small part of it.
	scale int
	want  int64 // bytes that remain to be freed
	freed int64 // by the current transaction
	left  int   // transactions of full size that may follow

	puts  []entry
	drops [][]byte
	bytes int
}

type entry struct {
	key uint64
	v   []byte
}

// reclaimer plans the reclaiming after a checkpoint that has added msgs messages of that many bytes.
// It frees as much again even if the reserve is full, because the free pages may be too scattered for use.
func (s *Store) reclaimer(msgs int, bytes int64) *reclaimer {
	ds := s.disk
	r := &reclaimer{ds: ds, limit: reclaimChunks, scale: 1, want: math.MaxInt64, left: math.MaxInt}
	if ds.reclaimsLazily(lengthOf(ds.path)) {
		w, _ := s.Waste() // after an error, assume no free pages
		r.want = max(ds.reserve-w.FreePages, bytes)
		r.left = reclaimSlices + msgs/reclaimChunks + int(bytes/reclaimBytes)
	}
	return r
}

// reclaimsLazily reports whether a file of that length may keep deleted chunks. Where address space
// limits files, their free pages are few, and decide whether messages are accepted.
func (ds *diskStore) reclaimsLazily(length int64) bool {
	return length > ds.reserve && ds.mapping.limit == 0
}

// slice reclaims as much space as one transaction allows. It commits the transaction even if there
// is nothing to reclaim. A transaction needs new pages for those that it changes. So on a full disk it
// begins small, and each one makes room for the next.
func (r *reclaimer) slice() error {
	for {
		r.more = false
		err := r.ds.update(r.run)
		r.mem.reset()
		if err == nil {
			if r.limit >= reclaimChunks {
				r.left--
			}
			r.want -= r.freed
			r.more = r.more && r.want > 0 && r.left > 0
			r.limit = min(2*r.limit, r.scale*reclaimChunks)
		}
		if !isNoSpace(err) || len(r.drops) <= 1 || r.limit == 1 {
			return err
		}
		r.limit = max(r.limit/8, 1)
	}
}

func (r *reclaimer) run(tx *bbolt.Tx) error {
	ds := r.ds
	r.puts, r.drops, r.bytes, r.freed = r.puts[:0], r.drops[:0], 0, 0
	live, err := ds.liveness(tx)
	if err != nil {
		return err
	}
	b := tx.Bucket(bucketMsgs)
	b.FillPercent = 1
	if err := r.front(b, live); err != nil {
		return err
	}
	keys := ds.readKeys(tx, keySparse)
	if len(keys) == 0 && r.freed < r.want {
		if keys, err = ds.takeUnswept(tx, live.st.First, r.limit); err != nil {
			return err
		}
	}
	left, err := r.sparse(b, live, keys)
	if err != nil {
		return err
	}
	// The cursors are no longer in use, so the bucket can be changed.
	for _, k := range r.drops {
		if err := b.Delete(k); err != nil {
			return err
		}
	}
	for _, e := range r.puts {
		if err := b.Put(seqKey(e.key), e.v); err != nil {
			return err
		}
	}
	if len(left) > 0 && len(left) == len(keys) { // enough was freed before the list's turn
		return nil
	}
	err = ds.putSparse(tx, left)
	r.more = r.more || hasSparse(tx)
	return err
}

// drop marks a chunk for deletion.
func (r *reclaimer) drop(k, v []byte) {
	r.drops = append(r.drops, append(r.mem.take(8), k...))
	r.freed += int64(len(v))
}

// front marks for deletion the chunks whose messages all lie below the store's first sequence.
func (r *reclaimer) front(b *bbolt.Bucket, live *liveness) error {
	c := b.Cursor()
	for k, v := c.First(); k != nil && r.freed < r.want; {
		if _, err := r.ds.chunkKey(k); err != nil {
			return err
		}
		if len(r.drops) == r.limit {
			r.more = true
			return nil
		}
		next, nv := c.Next()
		if next != nil && !isTail(nv) {
			base, err := r.ds.chunkKey(next)
			if err != nil {
				return err
			}
			if base > live.st.First {
				return nil
			}
		} else if ck, err := parseChunk(r.ds.msgs, k, v); err != nil || ck.last() >= live.st.First {
			return nil
		}
		r.ds.prefetch(b.Tx(), k, v)
		r.drop(k, v)
		k, v = next, nv
	}
	return nil
}

// sparse plans to rewrite those chunks in keys whose messages are mostly deleted. It returns the
// keys that it did not reach in this transaction.
func (r *reclaimer) sparse(b *bbolt.Bucket, live *liveness, keys []uint64) (left []uint64, err error) {
	c := b.Cursor()
	p := r.ds.newPacker(r, &r.mem)
	flush := func() { _ = p.flush() } // a packer fails only if its sink does, and r never does
	adjacent := false                 // the chunk at the cursor c directly follows the messages queued in p, so they may be merged
	seen := 0
	var k, v []byte
	for i, key := range keys {
		if seen >= r.limit || r.bytes >= r.scale*reclaimBytes || r.freed >= r.want {
			left = keys[i:]
			break
		}
		seen++
		if !adjacent || len(k) != 8 || binary.BigEndian.Uint64(k) != key {
			flush()
			if key < live.st.First {
				continue // reclaimer.front drops this chunk once all of it is below the first message
			}
			k, v = c.Seek(seqKey(key))
			if len(k) != 8 || binary.BigEndian.Uint64(k) != key {
				adjacent = false
				continue
			}
		}
		ck, err := parseChunk(r.ds.msgs, k, v)
		if err != nil {
			flush()
			adjacent = false
			continue // leave a damaged chunk unchanged
		}
		var idx []int
		for i := range ck.n {
			ok, err := live.exists(ck.seq(i))
			if err != nil {
				return nil, err
			}
			if ok {
				idx = append(idx, i)
			}
		}
		if !mostlyDeleted(&p.z, &ck, len(v), idx) {
			flush()
		} else {
			r.drop(k, v)
			for _, i := range idx {
				if err := p.move(ck.seq(i), ck.record(i), ck.compressed()); err != nil {
					return nil, err
				}
			}
		}
		k, v = c.Next()
		adjacent = true
	}
	flush()
	return left, nil
}

// mostlyDeleted reports whether the entries live need less than half of a chunk, which takes stored
// bytes in the file. It then has unpacked them.
func mostlyDeleted(z *compressor, ck *chunk, stored int, live []int) bool {
	if len(live) == 0 {
		return true
	}
	if ck.compressed() && 2*ck.body.sizeWithout(live) < uint64(stored) { // not even if the rest did not compress at all
		return false
	}
	z.ds.unpack(ck)
	rs, size := make([]rawRecord, len(live)), 0
	for j, i := range live {
		rs[j] = ck.raw(i)
		size += chunkEntry + len(rs[j].rec)
	}
	if 2*size < ck.size() || !ck.compressed() {
		return 2*size < ck.size()
	}
	v := z.compress(ck.base, rs) // the deleted messages may have compressed much worse than these
	return v != nil && 2*len(v) < stored
}

func (r *reclaimer) chunkBase(seq uint64) (uint64, error) { return seq, nil }

func (r *reclaimer) putChunk(base, _ uint64, v []byte) error {
	r.puts = append(r.puts, entry{base, v})
	r.bytes += len(v)
	r.freed -= int64(len(v))
	return nil
}
