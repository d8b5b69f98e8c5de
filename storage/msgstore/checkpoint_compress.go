package msgstore

import (
	"go.etcd.io/bbolt"
)

// compressingWriter adds the messages of one transaction of a checkpoint in compressed chunks.
type compressingWriter struct {
	*writer
	bucket *bbolt.Bucket
}

// addCompressed is addMessages for a store with compression.
func (w *writer) addCompressed(b *bbolt.Bucket) error {
	p := w.ds.newPacker(compressingWriter{w, b}, &w.mem)
	if err := w.reopenLast(b, p); err != nil {
		return err
	}
	for w.more && (w.bytes < w.ds.slice || w.pairs()) {
		if size := recordSize(&w.m); size >= tailBytes {
			if err := p.flush(); err != nil {
				return err
			}
			if err := w.addLarge(b, size); err != nil {
				return err
			}
			continue
		}
		if err := w.addPortions(p); err != nil {
			return err
		}
	}
	return p.flush()
}

// reopenLast queues the records of the file's last chunk again, unless that is full. A stream whose
// checkpoints have one message each thus compresses as well as a busy one.
func (w *writer) reopenLast(b *bbolt.Bucket, p *packer) error {
	if !w.more || w.tail.next != 0 {
		return nil
	}
	k, v := lastChunk(b.Cursor())
	ck, err := parseChunk(w.ds.msgs, k, v)
	if err != nil || p.full(v) || ck.last() < w.st.First || ck.size()+chunkEntry+recordSize(&w.m) > compressedMax {
		return nil
	}
	w.ds.unpack(&ck)
	w.tail.next = ck.base // the packer's first chunk replaces ck
	for i := range ck.n {
		if err := p.move(ck.seq(i), ck.record(i), true); err != nil {
			return err
		}
	}
	return nil
}

func (w compressingWriter) chunkBase(seq uint64) (uint64, error) { return w.tail.base(w.bucket, seq) }

func (w compressingWriter) putChunk(base, _ uint64, v []byte) error {
	w.bytes += len(v)
	return w.ds.putChunk(w.bucket, base, v, w.stamps)
}
