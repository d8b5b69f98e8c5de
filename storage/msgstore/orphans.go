package msgstore

import (
	"errors"

	"petiole/storage"
)

// A chunk's base sequence is stored in its key and its header. These lie next to each other, so
// damage can destroy both and leave the chunk's records intact. A record holds only its offset from
// the base, but its checksum covers the full sequence. So the code in this file finds the base by
// trying every missing sequence until a checksum fits.

const (
	maxOrphans = 1024
	// adoptTries is the most bytes that a salvage checksums while it searches for the base
	// sequences of chunks that have lost their key and header.
	adoptTries = 1 << 30
)

// orphan records the location of a chunk whose key and header are destroyed, so that its sequences
// are unknown.
func (s *salvage) orphan(off int64, size int) {
	if len(s.orphans) < maxOrphans {
		s.orphans = append(s.orphans, extent{off: off, size: uint32(size)})
	}
}

// adopt searches the chunks whose sequences are unknown (see orphan) for the lost messages.
func (s *salvage) adopt(lost []storage.Span) {
	left := adoptTries
	var buf []byte
	for _, x := range s.orphans {
		v, err := s.f.ReadAt(buf, x.off, int(x.size))
		if err != nil || isCompressed(v) { // a compressed chunk has no checksums of records
			continue
		}
		buf = v
		if base, ok := baseOf(s.ds.msgs, v, lost, &left); ok {
			s.take(seqKey(base), v, x.off)
		}
	}
}

// baseOf recovers a chunk's key (its base sequence), by finding a record whose checksum fits one of
// the sequences in spans. left is the remaining budget of bytes to checksum.
func baseOf(seal sealer, v []byte, spans []storage.Span, left *int) (base uint64, ok bool) {
	end := len(v)
	if end > chunkHeader+chunkEntry+chunkMax {
		end = chunkHeader + chunkEntry + 1 // a chunk this large holds a single message, whose record has a fixed position
	}
	for at := chunkHeader + chunkEntry; at < end; at++ {
		var m storage.Message
		size, err := decodeRecord(&m, seal, 0, v[at:])
		if !errors.Is(err, errChecksum) {
			continue // the bytes at this offset do not parse as a record
		}
		delta := m.Seq
		for _, r := range spans {
			for seq := max(r.First, delta); seq <= r.Last; seq++ {
				*left -= size
				if *left < 0 {
					return 0, false
				}
				if _, err := decodeRecord(new(storage.Message), seal, seq-delta, v[at:at+size]); err == nil {
					return seq - delta, true
				}
			}
		}
	}
	return 0, false
}
