package exportdata

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"hash/fnv"
	"strconv"

	"petiole/internal/base/varint"
)

// Limits of the tails.
const (
	TailLength = 8   // messages in a tail
	MaxTails   = 256 // tails of one export, and in one Accept
)

// SourceTail identifies the latest messages that the hub has from one source of an edge's stream.
// A restored stream copies them again under other sequences, and recognizes them by the tail.
type SourceTail struct {
	UID    UID       // of the edge's stream
	Source uint64    // see [SourceID]
	Time   int64     // when the edge stored the last of them, Unix nanoseconds
	Latest []Sourced // ascending, and not empty
}

// Sourced identifies a message that a source has copied.
type Sourced struct {
	Seq uint64 // in the origin
	Sum uint32 // of the header Nats-Stream-Source and the data
}

// SourceID returns the number by which tails name a source. The arguments are its parts of the
// header Nats-Stream-Source.
func SourceID(name, filters, destinations []byte) uint64 {
	h := fnv.New64a()
	for _, part := range [...][]byte{name, filters, destinations} {
		h.Write(part)
		h.Write([]byte{' '})
	}
	return h.Sum64()
}

// ParseSourced identifies a message by the value of its header Nats-Stream-Source and its data.
func ParseSourced(value, data []byte) (source uint64, m Sourced, ok bool) {
	space := []byte{' '}
	name, rest, _ := bytes.Cut(value, space)
	number, rest, _ := bytes.Cut(rest, space)
	filters, rest, _ := bytes.Cut(rest, space)
	destinations, _, ok := bytes.Cut(rest, space)
	if !ok {
		return 0, m, false
	}
	seq, err := strconv.ParseUint(string(number), 10, 64)
	return SourceID(name, filters, destinations), Sourced{seq, crc32.Update(crc32.ChecksumIEEE(value), crc32.IEEETable, data)}, err == nil
}

// AppendTails appends the binary form of at most MaxTails tails.
func AppendTails(dst []byte, tails []SourceTail) []byte {
	tails = tails[:min(len(tails), MaxTails)]
	dst = binary.AppendUvarint(dst, uint64(len(tails)))
	for _, k := range tails {
		dst = binary.AppendUvarint(append(dst, k.UID[:]...), k.Source)
		dst = binary.AppendUvarint(binary.AppendUvarint(dst, uint64(k.Time)), uint64(len(k.Latest)))
		for _, m := range k.Latest {
			dst = binary.AppendUvarint(binary.AppendUvarint(dst, m.Seq), uint64(m.Sum))
		}
	}
	return dst
}

// ReadTails reads what AppendTails wrote.
func ReadTails(in *varint.Reader) (tails []SourceTail) {
	n := in.Uint()
	if n > MaxTails {
		in.Fail()
	}
	for ; n > 0 && !in.Failed(); n-- {
		var k SourceTail
		in.Fill(k.UID[:])
		k.Source, k.Time = in.Uint(), int64(in.Uint())
		length := in.Uint()
		if length == 0 || length > TailLength {
			in.Fail()
			return nil
		}
		for range length {
			k.Latest = append(k.Latest, Sourced{in.Uint(), uint32(in.Uint())})
		}
		tails = append(tails, k)
	}
	return tails
}
