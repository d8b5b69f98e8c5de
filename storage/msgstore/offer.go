package msgstore

import (
	"bytes"
	"crypto/sha256"

	"petiole/storage"
)

// An offer describes messages that the receiver of a snapshot may already have, so that they need
// not be sent. It holds their sequences, and the length and SHA-256 of their encoding. The receiver
// encodes its own messages with those sequences, and uses them only if the hash matches. So the
// receiver's old data need not be trusted.
type offer struct {
	length uint64
	sum    []byte
	seqs   []uint64 // in ascending order; at most shipMessages of them
}

// seekGap is the distance between two wanted sequences above which starting a new read is cheaper
// than reading through the messages between them.
const seekGap = 64

// offer writes a frame that describes msgs by sequence and hash, so that the receiver can say
// whether it has them.
func (w *snapshotWriter) offer(msgs []storage.Message) {
	var buf []byte
	var length, last uint64
	hash := sha256.New()
	for i := range msgs {
		buf = appendMessage(buf[:0], &msgs[i])
		length += uint64(len(buf))
		hash.Write(buf)
	}
	w.item(frameOffer, length)
	w.frame = appendString(w.frame, hash.Sum(nil))
	for len(msgs) > 0 {
		n := 1
		for n < len(msgs) && msgs[n].Seq == msgs[n-1].Seq+1 {
			n++
		}
		w.frame = appendNumbers(w.frame, msgs[0].Seq-last-1, uint64(n))
		last, msgs = msgs[n-1].Seq, msgs[n:]
	}
}

func decodeOffer(c []byte) (o offer, err error) {
	if c, err = decodeNumbers(c, &o.length); err == nil {
		c, err = decodeStrings(c, &o.sum)
	}
	for last := uint64(0); err == nil && len(c) > 0; {
		var skip, n uint64
		c, err = decodeNumbers(c, &skip, &n)
		if n > uint64(shipMessages-len(o.seqs)) || skip >= tailEnd-last || n >= tailEnd-last-skip {
			return o, errLayout
		}
		for last += skip; n > 0; n-- {
			last++
			o.seqs = append(o.seqs, last)
		}
	}
	return o, err
}

// find looks for the offered messages in base, the receiver's old data. It returns them encoded as
// the content of a frame, or nil if base lacks any of them.
func (o *offer) find(base Base) []byte {
	content := make([]byte, 0, min(o.length, 2*sliceBytes))
	for want := o.seqs; len(want) > 0; {
		before := len(want)
		// Ignore a read error. If it keeps an offered message from being read, the checks below
		// return nil.
		_ = base.Range(want[0], func(m storage.Message) bool {
			if m.Seq == want[0] {
				content, want = appendMessage(content, &m), want[1:]
			}
			return len(want) > 0 && m.Seq < want[0] && want[0]-m.Seq <= seekGap && uint64(len(content)) < o.length
		})
		if len(want) == before || uint64(len(content)) > o.length {
			return nil
		}
	}
	if sum := sha256.Sum256(content); !bytes.Equal(sum[:], o.sum) {
		return nil
	}
	return content
}
