package natsformat

import (
	"bufio"
	"errors"
	"io"

	"github.com/klauspost/compress/s2"
)

// s2Identifier begins an S2 stream.
const s2Identifier = "\xff\x06\x00\x00S2sTwO"

var errForeign = errors.New("the data is incomplete, or not a stream snapshot of nats-server 2.10 to 2.15")

// maxS2Block is the size of the blocks that nats-server, its tools and SnapshotWriter write.
const maxS2Block = 1 << 20

// NewSnapshotReader reads a snapshot of either version from r.
//
// Version 1 says only after its messages which of them are deleted. So the function copies all of r to a
// file, uncompressed, and the Reader reads from there in its long turn.
func NewSnapshotReader(r io.Reader, room Room) (Reader, error) {
	extras, total, options := new([extraKinds]extra), new(int), []s2.ReaderOption{s2.ReaderMaxBlockSize(maxS2Block), s2.ReaderAllocBlock(64 << 10)}
	for kind := range extras {
		extras[kind] = extra{room: room, total: total}
		options = append(options, s2.ReaderSkippableCB(extraBlockID+uint8(kind), extras[kind].readBlock))
	}
	in := bufio.NewReaderSize(s2.NewReader(r, options...), 64<<10)
	head, err := in.Peek(len(archiveMagic))
	switch {
	case errors.Is(err, s2.ErrCorrupt) || errors.Is(err, s2.ErrUnsupported) || errors.Is(err, io.EOF):
		return nil, inFile("", errForeign)
	case err != nil:
		return nil, inFile("", err)
	case string(head) == archiveMagic:
		return openArchive(in, extras, room)
	}
	return openTar(in, room)
}

// checkEnd reads the rest of the S2 stream, which must be empty.
func checkEnd(in *bufio.Reader) error {
	if _, err := in.ReadByte(); !errors.Is(err, io.EOF) {
		if err == nil {
			err = errors.New("data follows the end of the snapshot")
		}
		return inFile("", err)
	}
	return nil
}
