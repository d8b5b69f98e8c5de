package command

import (
	"encoding/binary"

	"petiole/internal/base/varint"
	"petiole/storage"
)

// MaxEpochs is the length limit of a saved list of epochs, whether the list is a stream's own or
// that of a stream that it copies.
const MaxEpochs = 1024

// Epoch is one period in which a node serves a stream without interruption. As a command, it marks
// the start of that period. A mirror, source or import remembers the epoch in which it read a
// stream, and can later tell from it whether the stream still has the history that was read.
type Epoch struct {
	ID            uint64 // random, not 0
	Version, Last uint64 // the stream's [Version] and last sequence when the epoch began
}

// Version returns a number that rises with every stored, skipped or removed message. It may wrap
// around, so compare versions with [Newer].
func Version(st *storage.State) uint64 { return 2*st.Last - st.Msgs }

// BeganEmpty reports whether the stream had no message when e began.
func (e *Epoch) BeganEmpty() bool { return e.Version == 2*e.Last }

// Newer reports whether version a is after version b.
func Newer(a, b uint64) bool { return int64(a-b) > 0 }

// AppendTo appends the record to dst.
func (e *Epoch) AppendTo(dst []byte) []byte {
	return AppendEpochs(append(dst, byte(KindEpoch)), []Epoch{*e})
}

// Decode reads a record.
func (e *Epoch) Decode(b []byte) error {
	r := newReader(b, KindEpoch)
	list := ReadEpochs(&r)
	if r.Failed() || len(list) != 1 {
		return malformed(KindEpoch)
	}
	*e = list[0]
	return nil
}

// AppendEpochs appends the encoded list to dst. The encoding does not include the list's length, so
// the list must be the last field of a record.
func AppendEpochs(dst []byte, list []Epoch) []byte {
	for _, e := range list {
		dst = appendUints(dst, e.ID, e.Version, e.Last)
	}
	return dst
}

// ReadEpochs reads what AppendEpochs wrote.
func ReadEpochs(r *varint.Reader) (list []Epoch) {
	for r.Len() > 0 && !r.Failed() {
		list = append(list, Epoch{ID: r.Uint(), Version: r.Uint(), Last: r.Uint()})
		if len(list) > MaxEpochs {
			r.Fail()
		}
	}
	return list
}

// StreamSwap replaces an imported stream with one that was built in the background, hidden from
// clients. It gives the new stream its public name, and deletes the old stream that had the name.
type StreamSwap struct {
	Old, New uint64 // the group IDs of the two streams; Old is 0 if no stream has the name yet
}

// AppendTo appends the record to dst.
func (c *StreamSwap) AppendTo(dst []byte) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(append(dst, byte(KindStreamSwap)), c.Old), c.New)
}

// Decode reads a record.
func (c *StreamSwap) Decode(b []byte) error {
	r := newReader(b, KindStreamSwap)
	*c = StreamSwap{Old: r.Uint(), New: r.Uint()}
	return checkEnd(&r, KindStreamSwap)
}
