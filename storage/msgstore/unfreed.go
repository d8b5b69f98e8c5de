package msgstore

import (
	"math"

	"go.etcd.io/bbolt"

	"petiole/storage"
)

// This file deals with the deleted chunks that checkpoints have left in place; see reclaim.go.

// Reclaim frees the pages of deleted messages until the file has free bytes of free pages, or no more
// can be freed. Only a full disk needs that. Checkpoints run between its transactions.
func (s *Store) Reclaim(free int64) error {
	w, err := s.Waste()
	r := &reclaimer{ds: s.disk, limit: reclaimChunks, want: free - w.FreePages, left: math.MaxInt}
	for r.more = r.want > 0; r.more && err == nil; {
		r.scale = 1 + int((free-r.want)/(4*reserveBytes))
		err = s.betweenCheckpoints(r.slice)
	}
	return err
}

// estimateUnfreed sets w.Unfreed, and corrects the estimates that take all pages in use for live.
func (s *Store) estimateUnfreed(w *Waste, st storage.State) {
	ds := s.disk
	if !ds.reclaimsLazily(w.File) {
		return
	}
	_ = ds.view(func(tx *bbolt.Tx) error { // after an error, assume that all is freed
		live, err := ds.liveness(tx)
		if err != nil {
			return err
		}
		c := tx.Bucket(bucketMsgs).Cursor()
		seekChunk(c, live.st.First)
		if k, _ := c.Prev(); k == nil && !hasSparse(tx) {
			return nil
		}
		if formsOf(tx) != 0 {
			w.Stored = min(w.Stored, int64(float64(w.Live)*ds.sampleRatio(c, live)))
			w.estimate(st, s.compacted.Load())
		}
		w.Unfreed = max(w.Used-w.After, 0)
		return nil
	})
}

// sampleRatio estimates which part of their size the existing messages take in the file.
func (ds *diskStore) sampleRatio(c *bbolt.Cursor, live *liveness) float64 {
	const samples = 64
	stored, plain := 1.0, 1.0
	for seq := live.st.First; seq <= live.st.Last; seq += 1 + (live.st.Last-live.st.First)/samples {
		var err error
		if seq, err = live.next(seq); err != nil || seq > live.st.Last {
			break
		}
		k, v := seekChunk(c, seq)
		if ck, err := parseChunk(ds.msgs, k, v); err == nil && ck.n > 0 {
			stored += float64(len(v)) / float64(ck.n)
			plain += float64(ck.textSize()) / float64(ck.n)
		}
	}
	return stored / plain
}
