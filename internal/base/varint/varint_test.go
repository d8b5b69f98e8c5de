package varint

import (
	"bytes"
	"encoding/binary"
	"math"
	"testing"
)

type record struct {
	unsigned uint64
	signed   int64
	flag     byte
	fixed    [2]byte
	text     string
}

func readRecord(r *Reader) record {
	v := record{unsigned: r.Uint(), signed: r.Int(), flag: r.Byte()}
	r.Fill(v.fixed[:])
	v.text = r.Text()
	return v
}

func TestReadsWholeRecordsAndRejectsTruncatedOnes(t *testing.T) {
	want := record{math.MaxUint64, math.MinInt64, 7, [2]byte{8, 9}, "abc"}
	b := binary.AppendVarint(binary.AppendUvarint(nil, want.unsigned), want.signed)
	b = append(b, 7, 8, 9, 3, 'a', 'b', 'c')

	r := NewReader(b)
	if got := readRecord(&r); got != want || r.Failed() || r.Len() != 0 {
		t.Errorf("read %v, failed %t, %d bytes left; want %v", got, r.Failed(), r.Len(), want)
	}
	for n := range len(b) {
		r := NewReader(b[:n])
		if got := readRecord(&r); got.text != "" || !r.Failed() || r.Rest() != nil {
			t.Errorf("the first %d bytes: read %v, failed %t, %d bytes left", n, got, r.Failed(), r.Len())
		}
	}
}

func TestRejectsValuesThatDoNotFit(t *testing.T) {
	for name, c := range map[string]struct {
		input []byte
		read  func(*Reader)
	}{
		"varint above 64 bits": {append(bytes.Repeat([]byte{0xff}, 10), 1), func(r *Reader) { r.Uint() }},
		"huge length":          {binary.AppendUvarint(nil, math.MaxUint64), func(r *Reader) { r.Bytes() }},
		"list beyond the end":  {[]byte{2, 0, 0, 0, 0, 0}, func(r *Reader) { r.Count(3) }},
	} {
		r := NewReader(c.input)
		if c.read(&r); !r.Failed() || readRecord(&r) != (record{}) {
			t.Errorf("%s: the reader went on", name)
		}
	}
}

func TestAppendToResultLeavesInputAlone(t *testing.T) {
	r := NewReader([]byte{1, 'a', 5})
	_ = append(r.Bytes(), 0)
	if got := r.Byte(); got != 5 {
		t.Errorf("the next field is %d, want 5", got)
	}
}
