package natsformat

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"
	"strconv"
	"strings"

	"github.com/klauspost/compress/s2"
	"github.com/minio/highwayhash"
)

// A block is a series of records. Their numbers are little-endian:
//
//	length(4) sequence(8) time(8) subject-length(2) subject [header-length(4) header] data checksum(8)
const (
	recordHead   = 22
	checksumSize = 8
	maxRecord    = 32 << 20

	hasHeader     = 1 << 31 // in the length
	erasedFlag    = 1 << 63 // in the sequence: the record only holds the place of a message
	tombstoneFlag = 1 << 62 // in the sequence: the record deletes an earlier message
)

// compressedMagic begins a compressed block. The original size, an S2 stream and the block's last checksum follow.
const compressedMagic = "cmp\x01"

var le = binary.LittleEndian

// newChecksum returns the hash for the files that belong to name.
func newChecksum(name string) hash.Hash64 {
	key := sha256.Sum256([]byte(name))
	h, _ := highwayhash.New64(key[:]) // fails only for a key of another length
	return h
}

// file is a file in a directory, or a part of the Scratch.
type file struct {
	name string
	size int64
	open func() (io.ReaderAt, func(), error) // the function closes the file
}

// block is a file of messages. It is small, because a snapshot may have a million.
type block struct {
	number   uint32
	at, size int64 // at is its offset in a snapshot, or its place in a directory's list
	// A survey finds these.
	highestTombstone uint64
	lastChecksum     uint64
}

// blockFiles returns the file of a block.
type blockFiles func(*block) file

// blockNumber parses a name such as "12.blk".
func blockNumber(name string) (uint32, bool) {
	digits, ok := strings.CutSuffix(name, ".blk")
	n, err := strconv.ParseUint(digits, 10, 32)
	return uint32(n), ok && err == nil
}

// record is a verified record. Its slices are valid until the scanner's next call.
type record struct {
	sequence              uint64 // without flags
	time                  int64
	erased, tombstone     bool
	subject, header, data []byte
	skipped               uint64 // bytes of the header and the data that the scanner has not kept
	checksum              uint64
}

// scanner reads the records of one block after another, and reuses its buffers.
type scanner struct {
	in      *bufio.Reader
	inflate *s2.Reader
	sum     hash.Hash64
	name    string
	offset  int64
	head    [recordHead]byte
	tail    [checksumSize]byte
	body    []byte
	record  record
	release func()
}

// start begins to read an uncompressed block from r.
func (s *scanner) start(stream, name string, number uint32, r io.Reader) {
	if s.in == nil {
		s.in = bufio.NewReaderSize(nil, 128<<10)
	}
	s.in.Reset(r)
	s.sum = newChecksum(stream + "-" + strconv.FormatUint(uint64(number), 10))
	s.name, s.offset = name, 0
}

// open begins to read a block's file.
func (s *scanner) open(stream string, number uint32, b file) error {
	s.close()
	f, release, err := b.open()
	if err != nil {
		return inFile(b.name, err)
	}
	s.release = release
	var head [len(compressedMagic) + binary.MaxVarintLen64 + 10]byte
	n, err := f.ReadAt(head[:min(int64(len(head)), b.size)], 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return inFile(b.name, err)
	}
	var r io.Reader = io.NewSectionReader(f, 0, b.size)
	if at, ok := compressedAt(head[:n]); ok && at <= b.size-checksumSize {
		if s.inflate == nil {
			s.inflate = s2.NewReader(nil)
		}
		end := b.size - checksumSize
		s.inflate.Reset(io.NewSectionReader(f, at, end-at))
		r = io.MultiReader(s.inflate, io.NewSectionReader(f, end, checksumSize))
	}
	s.start(stream, b.name, number, r)
	return nil
}

// compressedAt returns where the S2 stream of a compressed block begins. The length of a record can look like
// compressedMagic, so the stream's own identifier decides.
func compressedAt(head []byte) (int64, bool) {
	rest, ok := bytes.CutPrefix(head, []byte(compressedMagic))
	_, n := binary.Uvarint(rest)
	if !ok || n <= 0 {
		return 0, false
	}
	return int64(len(compressedMagic) + n), bytes.HasPrefix(rest[n:], []byte(s2Identifier))
}

func (s *scanner) close() {
	if s.release != nil {
		s.release()
		s.release = nil
	}
}

// readHead reads the fixed fields of the next record, and returns the record's length. That is 0 at the block's end.
// The record's content begins contentAt bytes after those fields.
func (s *scanner) readHead() (length, contentAt int, _ error) {
	if _, err := io.ReadFull(s.in, s.head[:]); errors.Is(err, io.EOF) {
		return 0, 0, nil
	} else if err != nil {
		return 0, 0, s.damaged(err)
	}
	word := le.Uint32(s.head[:])
	length, contentAt = int(word&^hasHeader), int(le.Uint16(s.head[20:]))
	if word&hasHeader != 0 {
		contentAt += 4
	}
	if length > maxRecord || length < recordHead+contentAt+checksumSize {
		return 0, 0, s.damaged(fmt.Errorf("the length %d is impossible", length))
	}
	return length, contentAt, nil
}

// skim checks the lengths of the block's records, and keeps none of them in memory.
func (s *scanner) skim() error {
	for {
		length, _, err := s.readHead()
		if length == 0 {
			return err
		}
		if _, err := s.in.Discard(length - recordHead); err != nil {
			return s.damaged(noEOF(err))
		}
		s.offset += int64(length)
	}
}

// next returns the block's next record, or nil at its end. Unless content is set, it verifies the header
// and the data without keeping them.
func (s *scanner) next(content bool) (*record, error) {
	length, contentAt, err := s.readHead()
	if length == 0 {
		return nil, err
	}
	word, subjectLen := le.Uint32(s.head[:]), int(le.Uint16(s.head[20:]))
	size, kept := length-recordHead-contentAt-checksumSize, 0
	if content {
		kept = size
	}
	if s.body, err = readExactly(s.in, s.body, contentAt+kept); err != nil {
		return nil, s.damaged(err)
	}
	seq := le.Uint64(s.head[4:])
	r := &s.record
	*r = record{
		sequence: seq & maxSequence, time: int64(le.Uint64(s.head[12:])),
		erased: seq&erasedFlag != 0 || seq == 0, tombstone: seq&tombstoneFlag != 0,
		subject: s.body[:subjectLen], data: s.body[contentAt:], skipped: uint64(size - kept),
	}
	s.sum.Reset()
	s.sum.Write(s.head[4:20])
	s.sum.Write(r.subject)
	s.sum.Write(r.data)
	if err = copyN(s.sum, s.in, r.skipped); err == nil {
		_, err = io.ReadFull(s.in, s.tail[:])
	}
	if err != nil {
		return nil, s.damaged(noEOF(err))
	}
	r.checksum = le.Uint64(s.tail[:])
	if s.sum.Sum64() != r.checksum {
		return nil, s.damaged(errChecksum)
	}
	if word&hasHeader != 0 {
		// The checksum does not cover the header's length.
		n := le.Uint32(s.body[subjectLen:])
		if uint64(n) > uint64(size) {
			return nil, s.damaged(fmt.Errorf("the header's length %d is wrong", n))
		}
		if content {
			r.header, r.data = r.data[:n], r.data[n:]
		}
	}
	s.offset += int64(length)
	return r, nil
}

func (s *scanner) damaged(err error) error {
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = errTruncated
	}
	return &Error{File: s.name, Err: fmt.Errorf("the record at byte %d: %w", s.offset, err)}
}
