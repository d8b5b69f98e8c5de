//go:build linux

package main

import (
	"encoding/binary"

	"petiole/internal/testkit/unpack"
)

// frame is a compressed chunk, from its key to the end of its zstd frame. Damage in it may destroy all of its messages.
type frame struct {
	from, to int
	content  []byte
}

// cutFrames returns the zstd frames in a file's bytes, and zeroes them in b.
func cutFrames(b []byte) (list []frame) {
	for f := range unpack.Frames(b) {
		list = append(list, frame{chunkStart(b, f.From), f.To, f.Content})
		clear(b[f.From:f.To])
	}
	return list
}

// chunkStart returns where the key of the chunk with that body lies; see storage/msgstore/compress.go.
func chunkStart(b []byte, body int) int {
	const key, header = 8, 33 // the header ends with the offset of the body
	for at := body - header; at >= max(key, body-page); at-- {
		if b[at] == 'Z' && int(binary.LittleEndian.Uint16(b[at+header-2:])) == body-at {
			return at - key
		}
	}
	return body
}
