package command

import (
	"encoding/binary"

	"petiole/internal/varint"
	"petiole/storage"
)

// MaxEpochs is the number of epochs that a stream or a copy remembers.
const MaxEpochs = 1024

// Epoch is one run of a stream's service. As a command, it starts that run. A copy that has read a
// stream in one epoch can later tell whether the stream still has that history.
type Epoch struct {
	ID            uint64 // random, not 0
	Version, Last uint64 // the stream's [Version] and last sequence at the start
}

// Version returns a number that rises with every stored, skipped or removed message. It may wrap
// around, so compare versions with [Newer].
func Version(st *storage.State) uint64 { return 2*st.Last - st.Msgs }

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

// AppendEpochs appends a list without a length, so it must be the last field.
func AppendEpochs(dst []byte, list []Epoch) []byte {
	for _, e := range list {
		dst = appendUints(dst, e.ID, e.Version, e.Last)
	}
	return dst
}

// ReadEpochs reads what AppendEpochs wrote.
func ReadEpochs(r *varint.Reader) (list []Epoch) {
	for r.Len() > 0 && !r.Failed() {
		if list = append(list, Epoch{ID: r.Uint(), Version: r.Uint(), Last: r.Uint()}); len(list) > MaxEpochs {
			r.Fail()
		}
	}
	return list
}

// StreamSwap gives a hidden import its name, and deletes the import that had the name.
type StreamSwap struct {
	Old, New uint64 // group IDs; Old is 0 if no stream has the name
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
