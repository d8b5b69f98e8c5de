package msgstore

import (
	"fmt"
	"math"
	"slices"

	"go.etcd.io/bbolt"
)

// AllRemoved stands in a list of sequences to erase for every message that the file's state no longer
// has. No message has this sequence.
const AllRemoved uint64 = 0

// searchSequences is how many sequences one step of a search for removed messages looks up at most.
const searchSequences = 1 << 18

// dropRemoved removes all deleted messages from the chunks that still contain them.
func (s *Store) dropRemoved(pace func(nbytes int) error) error {
	for search := (removedSearch{ds: s.disk}); !search.done; {
		var seqs []uint64
		err := s.disk.view(func(tx *bbolt.Tx) error {
			live, err := s.disk.liveness(tx)
			if err == nil {
				seqs, err = search.step(tx.Bucket(bucketMsgs), live)
			}
			return err
		})
		if err == nil && len(seqs) > 0 {
			err = s.dropRecords(seqs)
		}
		if err == nil {
			err = pace(min(search.read, eraseStep))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// withRemoved adds to seqs the messages that the compaction has copied, and that have been deleted since.
func (c *compaction) withRemoved(seqs []uint64) ([]uint64, error) {
	copied, err := c.w.bucket(bucketMsgs)
	for search := (removedSearch{ds: c.w.ds}); err == nil && !search.done; {
		err = c.s.disk.view(func(tx *bbolt.Tx) error {
			live, err := c.s.disk.liveness(tx)
			if err != nil {
				return err
			}
			found, err := search.step(copied, live)
			seqs = append(seqs, found...)
			return err
		})
	}
	slices.Sort(seqs)
	return slices.Compact(seqs), err
}

// removedSearch finds the deleted messages that chunks still contain. It reads only the chunks at
// which a sequence has no message. So in a stream without holes, it ends at the first message.
type removedSearch struct {
	ds   *diskStore
	next uint64 // the first sequence that has not been examined
	read int    // the bytes of the chunks of the last step
	done bool
}

// step returns the next of those messages in the bucket b, in ascending order.
func (r *removedSearch) step(b *bbolt.Bucket, live *liveness) (seqs []uint64, _ error) {
	end := live.st.Last + 1
	if live.st.Msgs > 0 && live.st.Msgs == end-live.st.First {
		end = live.st.First
	}
	c := b.Cursor()
	r.read = 0
	for n := 0; r.next < end && n < searchSequences && r.read < reclaimBytes; n++ {
		exists, err := live.exists(r.next)
		if exists {
			r.next++
		} else if err == nil {
			seqs, err = r.examine(c, live, seqs)
		}
		if err != nil {
			return nil, err
		}
	}
	r.done = r.next >= end
	return seqs, nil
}

// examine appends the deleted messages of the chunk at r.next to seqs, and moves on to the next chunk.
func (r *removedSearch) examine(c *bbolt.Cursor, live *liveness, seqs []uint64) ([]uint64, error) {
	k, v := seekChunk(c, r.next)
	if k != nil && !isTail(v) {
		ck, err := parseChunk(r.ds.msgs, k, v)
		if err != nil { // fail, and let a repair drop the deleted messages
			return nil, r.ds.corruptIndex(fmt.Sprintf("messages around %d", r.next), err)
		}
		for i := 0; i < ck.n && ck.seq(i) <= live.st.Last; i++ {
			exists, err := live.exists(ck.seq(i))
			if err != nil {
				return nil, err
			}
			if !exists {
				seqs = append(seqs, ck.seq(i))
			}
		}
	}
	r.read += len(v)
	following, _ := c.Next()
	if following == nil {
		r.next = math.MaxUint64
		return seqs, nil
	}
	base, err := r.ds.chunkKey(following)
	r.next = max(r.next+1, base)
	return seqs, err
}
