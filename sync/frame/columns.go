package frame

import (
	"encoding/binary"
	"fmt"

	"petiole/internal/base/varint"
	"petiole/internal/jetstream/exportdata"
)

// A time or a length between two payloads interrupts a match, and spoils the statistics of the text.
// So the fields of a batch are sorted into columns before zstd gets them:
//
//	content = the length of each column, uvarint | the columns

// Column names a group of similar fields.
type Column int

// The columns, in their order on the wire.
const (
	ColumnShape Column = iota // numbers that seldom change from one message to the next
	columnNoise               // hashes, and the lowest byte of each time
	columnTime                // its other bytes, which are alike in a burst
	columnSize                // lengths of payloads
	columnText                // subjects, headers and payloads
	columns
)

// Layout describes the batches of a lane.
type Layout struct {
	Type Type
	// Walk visits all fields of a batch in order. The same function splits a batch and joins it.
	Walk func(*Fields)
}

// BatchLayout describes a [Batch].
var BatchLayout = &Layout{Type: TypeBatch, Walk: func(f *Fields) {
	for range 5 {
		f.Uint(ColumnShape)
	}
	f.bytes(columnNoise, 2*uint64(len(exportdata.Chain{})))
	for n := f.Uint(ColumnShape); n > 0 && !f.Failed(); n-- {
		if f.Uint(ColumnShape) == recordMsg {
			f.Message()
			continue
		}
		f.bytes(ColumnShape, 1)
		f.Uint(ColumnShape)
	}
}}

// Fields copies fields from a batch to its columns, or back. It writes exactly the bytes that it reads.
type Fields struct {
	from   [columns]*[]byte
	to     [columns]*[]byte
	failed bool
}

// Failed reports whether a field was missing.
func (f *Fields) Failed() bool { return f.failed }

// Uint copies a varint, and returns it.
func (f *Fields) Uint(c Column) uint64 {
	from, to := f.from[c], f.to[c]
	if b := *from; len(b) > 0 && b[0] < 0x80 {
		*from, *to = b[1:], append(*to, b[0])
		return uint64(b[0])
	}
	v, n := binary.Uvarint(*from)
	if n <= 0 {
		f.failed = true
		return 0
	}
	f.bytes(c, uint64(n))
	return v
}

// Message copies a time, and then a subject, a header and a payload with their lengths.
func (f *Fields) Message() {
	lowest := *f.from[columnNoise]
	f.bytes(columnNoise, 1)
	if len(lowest) > 0 && lowest[0] >= 0x80 { // the varint continues
		f.Uint(columnTime)
	}
	f.bytes(columnText, f.Uint(ColumnShape))
	f.bytes(columnText, f.Uint(ColumnShape))
	f.bytes(columnText, f.Uint(columnSize))
}

func (f *Fields) bytes(c Column, n uint64) {
	switch from, to := f.from[c], f.to[c]; {
	case n > uint64(len(*from)):
		f.failed = true
	case n > 0:
		*to = append(*to, (*from)[:n]...)
		*from = (*from)[n:]
	}
}

// split sorts a batch into cols, whose buffers it reuses. It reports whether the batch has the layout.
func (l *Layout) split(cols *[columns][]byte, batch []byte) bool {
	var f Fields
	for c := range cols {
		cols[c] = cols[c][:0]
		f.from[c], f.to[c] = &batch, &cols[c]
	}
	l.Walk(&f)
	return !f.failed && len(batch) == 0
}

// appendColumns appends cols with their lengths. It also returns the offset at which each begins.
func appendColumns(dst []byte, cols *[columns][]byte) (_ []byte, starts [columns]int) {
	for _, col := range cols {
		dst = binary.AppendUvarint(dst, uint64(len(col)))
	}
	for c, col := range cols {
		starts[c] = len(dst)
		dst = append(dst, col...)
	}
	return dst, starts
}

// join appends the batch whose columns are in content.
func (l *Layout) join(dst, content []byte) ([]byte, error) {
	in := varint.NewReader(content)
	var lengths [columns]uint64
	for c := range lengths {
		lengths[c] = in.Uint()
	}
	end := len(dst) + in.Len()
	var cols [columns][]byte
	var f Fields
	for c := range cols {
		cols[c] = in.Take(lengths[c])
		f.from[c], f.to[c] = &cols[c], &dst
	}
	l.Walk(&f)
	if in.Failed() || f.failed || len(dst) != end {
		return dst, fmt.Errorf("columns of %v: %w", l.Type, ErrMalformed)
	}
	return dst, nil
}
