package msgstore

import (
	"slices"

	"go.etcd.io/bbolt"

	"petiole/storage/internal/memtable"
)

// A chunk that has lost messages may be worth rewriting. The file lists such chunks under the key
// "sparse", so that a crash forgets none. Each transaction that reclaims rewrites that list, so it must
// stay short. After a large removal, the key "unswept" has a range of chunks to examine instead.

// maxSparse is the longest list of chunks.
const maxSparse = 1 << 16

// readKeys returns the ascending keys of chunks that are stored under name. It ignores a damaged list:
// without it, some space is just not reclaimed.
func (ds *diskStore) readKeys(tx *bbolt.Tx, name []byte) (keys []uint64) {
	v := tx.Bucket(bucketStore).Get(name)
	if v == nil {
		return nil
	}
	c, err := ds.store.open(name, v)
	if err == nil {
		keys, err = decodePosts(c, 0, nil)
	}
	if err != nil {
		_ = ds.corruptIndex("list of sparse chunks", err) // a strict store reports it
		return nil
	}
	return keys
}

func (ds *diskStore) putKeys(tx *bbolt.Tx, name []byte, keys []uint64) error {
	b := tx.Bucket(bucketStore)
	if len(keys) == 0 {
		return b.Delete(name)
	}
	return b.Put(name, ds.store.finish(name, appendPosts(make([]byte, overhead, overhead+4*len(keys)), 0, keys)))
}

// putSparse replaces the list of chunks to examine.
func (ds *diskStore) putSparse(tx *bbolt.Tx, keys []uint64) error {
	if len(keys) > ds.maxSparse {
		if err := ds.addUnswept(tx, keys[ds.maxSparse:]); err != nil {
			return err
		}
		keys = keys[:ds.maxSparse]
	}
	return ds.putKeys(tx, keySparse, keys)
}

// addUnswept widens the range of chunks to examine, so that it includes the sequences seqs.
func (ds *diskStore) addUnswept(tx *bbolt.Tx, seqs []uint64) error {
	ends := append(ds.readKeys(tx, keyUnswept), slices.Min(seqs), slices.Max(seqs)+1)
	return ds.putKeys(tx, keyUnswept, []uint64{slices.Min(ends), slices.Max(ends)})
}

// takeUnswept removes up to n chunks from the beginning of the range, and returns their keys.
// first is the store's first sequence.
func (ds *diskStore) takeUnswept(tx *bbolt.Tx, first uint64, n int) (keys []uint64, _ error) {
	ends := ds.readKeys(tx, keyUnswept)
	if len(ends) != 2 {
		return nil, ds.putKeys(tx, keyUnswept, nil)
	}
	c := tx.Bucket(bucketMsgs).Cursor()
	for k, v := seekChunk(c, max(ends[0], first)); k != nil; k, v = c.Next() {
		base, err := ds.chunkKey(k)
		if err != nil {
			return nil, err
		}
		if base >= ends[1] {
			break
		}
		if len(keys) == n {
			return keys, ds.putKeys(tx, keyUnswept, []uint64{base, ends[1]})
		}
		if !isTail(v) {
			ds.prefetch(tx, k, v)
			keys = append(keys, base)
		}
	}
	return keys, ds.putKeys(tx, keyUnswept, nil)
}

// hasSparse reports whether any chunks remain to be examined.
func hasSparse(tx *bbolt.Tx) bool {
	b := tx.Bucket(bucketStore)
	return b.Get(keySparse) != nil || b.Get(keyUnswept) != nil
}

// noteSparse adds the chunks that f removes messages from to the stored list of chunks that may be
// worth rewriting.
func (ds *diskStore) noteSparse(tx *bbolt.Tx, f memtable.Frozen) error {
	removed := slices.Clone(f.Removed())
	if len(removed) == 0 {
		return nil
	}
	if len(removed) > f.Count()+ds.maxSparse { // finding their chunks would delay the checkpoint
		return ds.addUnswept(tx, removed)
	}
	slices.Sort(removed)
	keys := ds.readKeys(tx, keySparse)
	had := len(keys)
	c := tx.Bucket(bucketMsgs).Cursor()
	first := f.State().First
	through := uint64(0) // last sequence of the previous chunk
	for _, seq := range removed {
		if seq < first || seq <= through {
			continue
		}
		k, v := seekChunk(c, seq)
		if k == nil {
			break
		}
		base, err := ds.chunkKey(k)
		if err != nil {
			return err
		}
		ck, err := parseChunk(ds.msgs, k, v)
		if err != nil {
			through = seq // skip the damaged chunk
			continue
		}
		through = max(seq, ck.last())
		if ck.last() >= seq {
			keys = append(keys, base)
		}
	}
	if len(keys) == had {
		return nil
	}
	slices.Sort(keys)
	return ds.putSparse(tx, slices.Compact(keys))
}
