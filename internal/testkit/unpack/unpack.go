// Package unpack finds the compressed data in a file's bytes, also in pages that are no longer in use. A test
// that searches a store for a text needs it, because a plain search finds nothing in a compressed chunk.
package unpack

import (
	"bytes"
	"encoding/binary"
	"iter"

	"github.com/klauspost/compress/zstd"
)

// Frame is a zstd frame, and where it lies.
type Frame struct {
	From, To int
	Content  []byte
}

var magic = []byte{0x28, 0xb5, 0x2f, 0xfd}

// Frames yields the whole frames in b.
func Frames(b []byte) iter.Seq[Frame] {
	return func(yield func(Frame) bool) {
		d, _ := zstd.NewReader(nil, zstd.WithDecoderMaxMemory(128<<20), zstd.WithDecoderConcurrency(1)) // fails only for invalid options
		defer d.Close()
		for at := 0; ; at++ {
			skip := bytes.Index(b[at:], magic)
			if skip < 0 {
				return
			}
			at += skip
			end := at + frameLength(b[at:])
			if content, err := d.DecodeAll(b[at:end], nil); err == nil && !yield(Frame{at, end, content}) {
				return
			}
		}
	}
}

// Contains reports whether b has the text, plain or compressed.
func Contains(b, text []byte) bool {
	if bytes.Contains(b, text) {
		return true
	}
	for f := range Frames(b) {
		if bytes.Contains(f.Content, text) {
			return true
		}
	}
	return false
}

// frameLength follows the block headers of the frame that b begins with (RFC 8878, 3.1.1.2).
func frameLength(b []byte) int {
	const blockHeader, checksum, repeatedByte = 3, 4, 1
	var h zstd.Header
	if h.Decode(b) != nil {
		return 0
	}
	at := h.HeaderSize
	for last := false; !last && at+blockHeader <= len(b); {
		block := int(binary.LittleEndian.Uint16(b[at:])) | int(b[at+2])<<16
		size := block >> 3
		if block>>1&3 == repeatedByte {
			size = 1
		}
		at, last = at+blockHeader+size, block&1 == 1
	}
	if h.HasCheckSum {
		at += checksum
	}
	return min(at, len(b))
}
