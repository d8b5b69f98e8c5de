package msgstore

import (
	"encoding/binary"
	"math"

	"go.etcd.io/bbolt"
)

// bbolt rewrites a whole leaf on every change, and splits a leaf only once it has five entries,
// after the second. A large message would therefore be rewritten with each of the next three
// messages. To force the split, three empty chunks (the tail) follow a large last message. The
// first of them has the key of the next message:
//
//	[ 1 t  t t ]   2 comes:  [ 1 2 ][ t t t ]   3 comes:  [ 1 2 ][ 3 t  t t ]
//	    2                             3                              4
//
// The tail lies above the last sequence, where an interrupted checkpoint also leaves chunks.
// Readers ignore it, and a program that does not know tails drops it.

const (
	// tailBytes is the message size from which three empty chunks (a tail) are written after a
	// message, to make bbolt split its leaf.
	tailBytes = 64 << 10
	// tailSize is the size of each of the empty chunks written after a large message. Such a chunk
	// has one byte in place of a record, so no chunk with a message is that small.
	tailSize = chunkHeader + chunkEntry + 1
	// tailEnd is the fixed key of the second of the three empty chunks after a large message. Only
	// the first empty chunk gets a new key as messages are added.
	tailEnd = math.MaxUint64 - chunkSpan - 2
	// pairBytes is the message size up to which a checkpoint writes two large messages in one
	// transaction, to avoid rewriting the first; see tail.single.
	pairBytes = 16 << 20
)

func isTail(v []byte) bool { return len(v) == tailSize }

// lastChunk moves the message cursor c to the last chunk that holds messages.
func lastChunk(c *bbolt.Cursor) (k, v []byte) {
	for k, v = c.Last(); isTail(v); k, v = c.Prev() {
	}
	return k, v
}

// tail describes the empty chunks after a large message.
type tail struct {
	next uint64 // key of the first empty chunk, which the next message replaces; 0 if there is none
	// single is set if the large message is the only message in its bbolt leaf. Adding the next
	// message would then rewrite it, so both should go into one transaction. The first empty chunk
	// stores this flag in its one byte.
	single bool
}

// tailOf finds the empty chunks that follow a large last message in the message bucket b.
func tailOf(b *bbolt.Bucket) (t tail) {
	c := b.Cursor()
	for k, v := c.Last(); isTail(v); k, v = c.Prev() {
		if key := binary.BigEndian.Uint64(k); key < tailEnd {
			t = tail{next: key, single: v[tailSize-1] != 0}
		}
	}
	return t
}

// base returns the key for a new chunk that begins with seq. If empty chunks follow the last
// message, the new chunk replaces the first of them.
func (t *tail) base(b *bbolt.Bucket, seq uint64) (uint64, error) {
	key := t.next
	t.next = 0
	switch {
	case key == 0:
		return seq, nil
	case seq-key > chunkSpan:
		return seq, b.Delete(seqKey(key))
	}
	return key, nil
}

// put writes the empty chunks that follow a large message. next is the sequence after that message.
func (t *tail) put(b *bbolt.Bucket, s sealer, next uint64) error {
	t.next, t.single = next, !t.single
	for _, base := range []uint64{next, tailEnd, tailEnd + 1} {
		if base >= tailEnd && b.Get(seqKey(base)) != nil {
			continue
		}
		rec := []byte{0}
		if base == next && t.single {
			rec[0] = 1
		}
		w := chunkBuilder{seal: s}
		w.reset(base)
		w.move(base, rec)
		if err := b.Put(seqKey(base), w.appendTo(nil)); err != nil {
			return err
		}
	}
	return nil
}

// pairs reports whether the current message should join the previous one's transaction even if that
// is full. That is so for two large messages that share a bbolt leaf; see tail.single.
func (w *writer) pairs() bool {
	return w.tail.single && w.bytes+len(w.m.Data) <= 2*pairBytes && len(w.m.Data) >= tailBytes
}

// addLarge adds the current message, whose record has the given size, as a chunk of its own.
func (w *writer) addLarge(b *bbolt.Bucket, size int) error {
	base, err := w.tail.base(b, w.m.Seq)
	if err != nil {
		return err
	}
	v := appendLone(w.mem.take(chunkHeader+chunkEntry+size), w.ds.msgs, base, &w.m)
	if w.compress {
		z := compressor{ds: w.ds}
		if short := z.compress(base, []rawRecord{{base: base, seq: w.m.Seq, rec: v[chunkHeader+chunkEntry:], fresh: true}}); short != nil {
			v = short
		}
	}
	w.bytes += len(v)
	if err := w.ds.putChunk(b, base, v, w.stamps); err != nil {
		return err
	}
	next := w.m.Seq + 1
	w.next()
	if len(v) < tailBytes {
		return nil
	}
	return w.tail.put(b, w.ds.msgs, next)
}
