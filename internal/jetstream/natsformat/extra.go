package natsformat

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
)

// A snapshot of version 2 may have extra data, for which nats-server's format has no place. That data is cut
// into skippable blocks of the S2 stream, which other readers pass over. S2 gives such blocks no checksum, so
// each has the CRC-32 of the extra data of its kind up to its own end:
//
//	extraMagic checksum data
//
// The blocks come before the last entry, because nats-server stops reading there.
const (
	extraBlockID   = 0xb1 // plus the kind
	extraMagic     = "PETIOLE1"
	extraBlockSize = 1 << 20
	// MaxExtra limits the extra data of all kinds together.
	MaxExtra = 128 << 20
)

// The kinds of extra data. A program skips those that it does not know.
const (
	ExtraExports = iota // the positions of the edges that fill the stream
	ExtraState          // the stream's other state
	extraKinds
)

// WriteExtra adds data that a Reader returns in [Stream.Extra]. Call it at most once for each kind, before Close.
func (s *SnapshotWriter) WriteExtra(kind uint8, data []byte) error {
	s.extra += len(data)
	if s.extra > MaxExtra {
		return errExtraLarge
	}
	var sum uint32
	for part := range slices.Chunk(data, extraBlockSize) {
		sum = crc32.Update(sum, crc32.IEEETable, part)
		if err := s.out.AddSkippableBlock(extraBlockID+kind, append(binary.LittleEndian.AppendUint32([]byte(extraMagic), sum), part...)); err != nil {
			return err
		}
	}
	return nil
}

var errExtraLarge = fmt.Errorf("the stream's state beside its messages exceeds %d MiB", MaxExtra>>20)

// extra collects one kind of a snapshot's extra data.
type extra struct {
	part
	sum   uint32
	total *int // the bytes of all kinds
}

func (e *extra) Write(b []byte) (int, error) {
	*e.total += len(b)
	if *e.total > MaxExtra {
		return 0, errExtraLarge
	}
	e.sum = crc32.Update(e.sum, crc32.IEEETable, b)
	return e.part.Write(b)
}

func (e *extra) readBlock(r io.Reader) error {
	var head [len(extraMagic) + crc32.Size]byte
	if _, err := io.ReadFull(r, head[:]); err != nil || string(head[:len(extraMagic)]) != extraMagic {
		return errors.New("a block of extra data is damaged")
	}
	if _, err := io.Copy(e, r); err != nil {
		return err
	}
	if e.sum != le.Uint32(head[len(extraMagic):]) {
		return errChecksum
	}
	return nil
}
