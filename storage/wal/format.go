package wal

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math"

	"petiole/storage"
	"petiole/storage/internal/crcspan"
)

// The on-disk format, version 2. Numbers are little-endian.
//
// A log is a directory of segments, "<number, 16 hex digits>.wal". Numbers only increase. A segment
// with a ".wal" name always has a valid header, because the header is synced before the file gets
// that name. Every segment except the newest is sealed with a footer, which is written once the
// next segment is durable under its name. So if a log ends in a sealed segment, a later segment is
// missing.
//
//	segment file                                offset
//	┌──────────────────────────────────────────┐ 0
//	│ segment header                           │
//	├──────────────────────────────────────────┤ 512
//	│ summary: the groups' last sequences      │
//	├──────────────────────────────────────────┤ 2048
//	│ the segment header again                 │
//	├──────────────────────────────────────────┤ 4096
//	│ batch header │ record │ record │ … │ pad │   every batch starts on a
//	├──────────────────────────────────────────┤   512-byte sector of its own,
//	│ batch header │ record │ … │ pad          │   so that no write touches a
//	├──────────────────────────────────────────┤   sector that was synced before
//	│ unused: zeros, or what a recycled file   │
//	│ held before, under another epoch         │
//	├──────────────────────────────────────────┤ file size − 512
//	│ footer, once the segment is sealed       │
//	└──────────────────────────────────────────┘
//
//	segment header, one sector
//	  0  8  magic "PETIOLEW"
//	  8  2  format version (2)
//	 10  2  cipher id (0: none; no other is defined yet)
//	 12  4  key id (0)
//	 16  8  segment number, as in the file name
//	 24  8  epoch: random, never used by another segment
//	 32  8  LSN of the first record
//	 40 16  log id: random, the same in all segments of a log
//	 56  8  length the file was preallocated with
//	 64  8  time of creation, Unix ns
//	 72  8  LSN that followed the previous segment; lower than that of the first
//	        record if the numbers between were lost, or skipped for safety
//	 80  4  flags: 1 if trims are reported, see Options.OnTrim
//	508  4  CRC32C of bytes 0 to 507
//
//	summary, up to three sectors
//	  0  4  magic "PWN\x02"
//	  4  4  CRC32C of bytes 8 to the end of the last entry
//	  8  8  epoch of the segment
//	 16  8  segment number
//	 24  8  LSN after the records that it covers: all below are durable
//	 32  8  LSN from which every record belongs to a listed group
//	        or to group 1
//	 40  4  number of entries, up to 186: the groups with the newest records
//	 44  4  zero
//	 48  …  entries, by group: group (4), low 32 bits of its last sequence (4)
//
// The summary is written with the header of a new segment, for the groups known at that time. It is
// rewritten in place when the log has been idle for a while, and when the log is closed. It records
// how far the log had come, and lies far from the log's end, so damage there rarely hits both.
// Without it, damage to the last batch would look like a batch torn by a power cut, and the
// affected groups would be unknown. The summary has no sync of its own. A torn summary is ignored,
// and no record is lost with it.
//
//	batch header                     footer, where it differs
//	 0  4  magic "PWB\x02"
//	 4  1  kind: 1 (3: mark)         2
//	 5  1  flags of a mark: 1 closing, 2 a large batch follows
//	 6  2  zero
//	 8  8  epoch of the segment
//	16  8  LSN of the first record   LSN that follows the segment
//	24  8  durable LSN: every record up to it had been synced
//	       when this batch was written
//	32  8  length of the payload     offset at which the batches end
//	40  4  number of records         number of batches, marks included
//	44  4  CRC32C of all record      zero
//	       headers of the payload
//	48  8  segment number
//	56  4  first bytes of the log id
//	60  4  CRC32C of bytes 0 to 59
//
// A batch that no sync has covered yet may be rewritten with further records, within its 4 KiB
// page. Marks fill the rest of that page, so that the next batch starts a new one.
//
// A mark is a batch of one sector without records. A closing mark is synced, and is the last thing
// that a closing log writes. The next start continues after it in the same segment, and first
// writes and syncs another mark. After any other stop, the log continues in a new segment. A mark
// also precedes every batch above 4 MiB. It tells recovery to search further than 8 MiB for the
// data after a damaged header.
//
//	record, in the payload
//	 0  4  CRC32C of bytes 4 to the end of the data, seeded with the
//	       epoch's checksum; XOR the low 32 bits of LSN × lsnMix
//	 4  4  length of the data
//	 8  4  group
//	12  4  low 32 bits of the group's last sequence after the record, as
//	       expected when the record was appended; see Log.SetLast
//	16  1  copy of the first data byte: it gives the kind of a record whose data
//	       is damaged, because the checksum in the batch header covers it
//	17  …  data
//
// So a flipped bit loses only the record that it hits, even if it hits a length, because the next
// record is found by its checksum. A flipped bit in a batch header loses the records of that batch.
// A record is valid only in its own segment and under its own LSN.
const (
	sectorSize        = 512
	segmentHeaderSize = 4096
	secondHeader      = 2048 // offset of the segment header's copy
	batchHeaderSize   = 64
	recordHeaderSize  = 17

	summaryOffset     = sectorSize
	summarySize       = secondHeader - summaryOffset
	summaryHeaderSize = 48
	summaryGroups     = (summarySize - summaryHeaderSize) / 8 // maximum number of groups in a summary

	segmentMagic  = "PETIOLEW"
	summaryMagic  = "PWN\x02"
	batchMagic    = "PWB\x02"
	formatVersion = 2

	kindRecords = 1
	kindFooter  = 2
	kindMark    = 3

	headerTrimsReported = 1 // segment header flag: the log was written with Options.OnTrim set

	markClosing = 1 // batch flag: the log was closed cleanly at this point
	markLarge   = 2 // batch flag: the next batch is larger than largeBatch

	largeBatch = 4 << 20
	// scanWindow is how many bytes past the last valid header recovery searches for further
	// batches. It is more than the size of a normal batch plus any unwritten range that a power cut
	// may leave.
	scanWindow = 8 << 20

	segmentHeaderCRC = sectorSize - 4
	batchHeaderCRC   = 60

	lsnMix   = 0x9e3779b1 // multiplier of the LSN in a record's checksum; it is odd, so LSNs with different low 32 bits give different products
	lsnUnmix = 0x0e8b2f51 // lsnMix × lsnUnmix = 1 (mod 2³²)
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// ErrFormat means that a segment is intact, but has a newer format version or is encrypted.
var ErrFormat = storage.ErrFormat

// CorruptError locates damage in a log. It wraps storage.ErrCorrupt.
type CorruptError struct {
	File   string
	Offset int64
	Reason string
}

func (e *CorruptError) Error() string {
	return fmt.Sprintf("%v: log segment %s is damaged at offset %d: %s; records that were acknowledged cannot be read: "+
		"check the disk, then restore the store directory from a backup, or move it away to start empty",
		storage.ErrCorrupt, e.File, e.Offset, e.Reason)
}

// Unwrap returns storage.ErrCorrupt.
func (e *CorruptError) Unwrap() error { return storage.ErrCorrupt }

type segmentHeader struct {
	version uint16
	cipher  uint16
	key     uint32
	num     uint64
	epoch   uint64
	first   storage.LSN
	logID   [16]byte
	length  int64
	created int64
	prev    storage.LSN // the LSN that followed the previous segment's last record
	flags   uint32
}

// encode returns the header block: two copies, padded to segmentHeaderSize.
func (h *segmentHeader) encode() []byte {
	b := make([]byte, segmentHeaderSize)
	le := binary.LittleEndian
	copy(b, segmentMagic)
	le.PutUint16(b[8:], h.version)
	le.PutUint16(b[10:], h.cipher)
	le.PutUint32(b[12:], h.key)
	le.PutUint64(b[16:], h.num)
	le.PutUint64(b[24:], h.epoch)
	le.PutUint64(b[32:], uint64(h.first))
	copy(b[40:], h.logID[:])
	le.PutUint64(b[56:], uint64(h.length))
	le.PutUint64(b[64:], uint64(h.created))
	le.PutUint64(b[72:], uint64(h.prev))
	le.PutUint32(b[80:], h.flags)
	le.PutUint32(b[segmentHeaderCRC:], crc32.Checksum(b[:segmentHeaderCRC], castagnoli))
	copy(b[secondHeader:], b[:sectorSize])
	return b
}

// decodeSegmentHeader decodes the header of the file name. The magic, the version and the checksum
// keep their offsets in all future versions.
func decodeSegmentHeader(name string, b []byte) (h segmentHeader, err error) {
	le := binary.LittleEndian
	switch {
	case len(b) < segmentHeaderCRC+4:
		return h, &CorruptError{name, 0, "the file is too short for a segment header"}
	case string(b[:8]) != segmentMagic:
		return h, &CorruptError{name, 0, "not a log segment (wrong magic)"}
	case le.Uint32(b[segmentHeaderCRC:]) != crc32.Checksum(b[:segmentHeaderCRC], castagnoli):
		return h, &CorruptError{name, 0, "segment header fails its checksum"}
	}
	h = segmentHeader{
		version: le.Uint16(b[8:]), cipher: le.Uint16(b[10:]), key: le.Uint32(b[12:]),
		num: le.Uint64(b[16:]), epoch: le.Uint64(b[24:]), first: storage.LSN(le.Uint64(b[32:])),
		length: int64(le.Uint64(b[56:])), created: int64(le.Uint64(b[64:])), prev: storage.LSN(le.Uint64(b[72:])),
		flags: le.Uint32(b[80:]),
	}
	copy(h.logID[:], b[40:])
	switch {
	case h.version != formatVersion:
		return h, fmt.Errorf("log segment %s has version %d, this program knows version %d: %w", name, h.version, formatVersion, ErrFormat)
	case h.cipher != 0 || h.key != 0:
		return h, fmt.Errorf("log segment %s is encrypted (cipher %d, key %d): %w", name, h.cipher, h.key, ErrFormat)
	case h.first == 0 || h.prev == 0 || h.prev > h.first:
		return h, &CorruptError{name, 32, "segment header is invalid"}
	}
	return h, nil
}

// batchHeader is the header of a batch, or a footer.
type batchHeader struct {
	kind    uint8
	flags   uint8 // markClosing or markLarge, if the batch is a mark (has no records)
	epoch   uint64
	first   storage.LSN // LSN of the first record; in a footer, the LSN that follows the segment
	durable storage.LSN
	length  int64  // payload length; in a footer, the offset where the segment's batches end
	count   uint32 // number of records; in a footer, the number of batches
	crc     uint32 // checksum of the record headers
	num     uint64
	log     uint32 // the first four bytes of the log ID
}

func (h *batchHeader) last() storage.LSN { return h.first + storage.LSN(h.count) - 1 }

// batchRoom returns the space that a batch of that size takes in a segment, including the marker
// sector that precedes a large batch.
func batchRoom(size int64) int64 {
	if size > largeBatch {
		return size + sectorSize
	}
	return size
}

// size returns the batch's size in the file.
func (h *batchHeader) size() int64 { return roundUp(batchHeaderSize + h.length) }

// encode writes the header to the first batchHeaderSize bytes of b.
func (h *batchHeader) encode(b []byte) {
	le := binary.LittleEndian
	b = b[:batchHeaderSize]
	clear(b)
	copy(b, batchMagic)
	b[4] = h.kind
	b[5] = h.flags
	le.PutUint64(b[8:], h.epoch)
	le.PutUint64(b[16:], uint64(h.first))
	le.PutUint64(b[24:], uint64(h.durable))
	le.PutUint64(b[32:], uint64(h.length))
	le.PutUint32(b[40:], h.count)
	le.PutUint32(b[44:], h.crc)
	le.PutUint64(b[48:], h.num)
	le.PutUint32(b[56:], h.log)
	le.PutUint32(b[batchHeaderCRC:], crc32.Checksum(b[:batchHeaderCRC], castagnoli))
}

// decodeBatchHeader decodes a valid header that belongs to the given segment. ok is false for
// anything else, such as an old batch in a recycled file.
func decodeBatchHeader(b []byte, epoch, num uint64) (h batchHeader, ok bool) {
	if len(b) < batchHeaderSize || binary.LittleEndian.Uint64(b[8:]) != epoch {
		return h, false
	}
	return decodeAnyBatchHeader(b, num)
}

// decodeAnyBatchHeader is like decodeBatchHeader, for a segment whose random ID (epoch) is unknown.
// Segment numbers are never reused, so the number alone identifies the segment's batches.
func decodeAnyBatchHeader(b []byte, num uint64) (h batchHeader, ok bool) {
	le := binary.LittleEndian
	if len(b) < batchHeaderSize || !bytes.Equal(b[:4], []byte(batchMagic)) || le.Uint64(b[48:]) != num ||
		le.Uint32(b[batchHeaderCRC:]) != crc32.Checksum(b[:batchHeaderCRC], castagnoli) {
		return h, false
	}
	h = batchHeader{
		kind: b[4], flags: b[5], epoch: le.Uint64(b[8:]), num: num, first: storage.LSN(le.Uint64(b[16:])),
		durable: storage.LSN(le.Uint64(b[24:])), length: int64(le.Uint64(b[32:])),
		count: le.Uint32(b[40:]), crc: le.Uint32(b[44:]), log: le.Uint32(b[56:]),
	}
	switch {
	case h.first == 0 || h.durable >= h.first || h.length < 0 || h.length > math.MaxInt64/2 || h.flags != 0 && h.kind != kindMark:
		return h, false
	case h.kind == kindRecords:
		// Check that the record count is plausible: every record has a header, so the payload's
		// length limits the count.
		return h, h.count > 0 && int64(h.count) <= h.length/recordHeaderSize
	case h.kind == kindMark:
		return h, h.count == 0 && h.length == 0
	case h.kind == kindFooter:
		return h, h.length >= segmentHeaderSize && h.length%sectorSize == 0
	}
	return h, false
}

// logWord returns the part of a log ID that batch headers carry.
func logWord(id [16]byte) uint32 { return binary.LittleEndian.Uint32(id[:]) }

// epochSeed returns the initial value for the checksums of a segment's records. epoch is the
// segment's random ID.
func epochSeed(epoch uint64) uint32 {
	var b [8]byte
	binary.LittleEndian.PutUint64(b[:], epoch)
	return crc32.Checksum(b[:], castagnoli)
}

// putRecordHeader writes a record's header to b, except for the checksum and the copy of the first
// data byte.
func putRecordHeader(b []byte, n int, g storage.GroupID, last uint32) {
	binary.LittleEndian.PutUint32(b[4:], uint32(n))
	binary.LittleEndian.PutUint32(b[8:], uint32(g))
	binary.LittleEndian.PutUint32(b[12:], last)
}

// recordGroup returns the group from the record header in b. recordLast returns the header's last
// sequence.
func recordGroup(b []byte) storage.GroupID {
	return storage.GroupID(binary.LittleEndian.Uint32(b[8:]))
}

func recordLast(b []byte) uint32 { return binary.LittleEndian.Uint32(b[12:]) }

// recordSum returns the checksum of the record in b.
func recordSum(b []byte, lsn storage.LSN, seed uint32) uint32 {
	return crc32.Update(seed, castagnoli, b[4:]) ^ uint32(lsn)*lsnMix
}

// recordIntact reports whether b holds an intact record with that LSN.
func recordIntact(b []byte, lsn storage.LSN, seed uint32) bool {
	return binary.LittleEndian.Uint32(b) == recordSum(b, lsn, seed)
}

// finishRecords fills in the checksums in the headers of the records in payload. first is the LSN
// of the first of those records. headers is the running checksum over the batch's earlier record
// headers, and the result is that checksum with the new headers included.
func finishRecords(payload []byte, first storage.LSN, seed, headers uint32) uint32 {
	for lsn := first; len(payload) > 0; lsn++ {
		n := recordHeaderSize + int(binary.LittleEndian.Uint32(payload[4:]))
		if n > recordHeaderSize {
			payload[16] = payload[recordHeaderSize]
		}
		binary.LittleEndian.PutUint32(payload, recordSum(payload[:n], lsn, seed))
		headers = crc32.Update(headers, castagnoli, payload[:recordHeaderSize])
		payload = payload[n:]
	}
	return headers
}

// recordLen returns the size of the record at the start of b, according to its length field. It
// returns false if b is shorter than that.
func recordLen(b []byte) (int, bool) {
	if len(b) < recordHeaderSize {
		return 0, false
	}
	n := int64(binary.LittleEndian.Uint32(b[4:])) + recordHeaderSize
	return int(n), n <= int64(len(b))
}

// decodeRecords appends a payload's intact records to recs and its damaged ones to lost, both in
// order. The records' Data aliases payload. The entries in lost have no file or offset.
func decodeRecords(recs []Record, lost []Lost, payload []byte, h *batchHeader, seed uint32) ([]Record, []Lost) {
	whole := payload
	var sums *crcspan.Sums         // checksums of the payload's prefixes, for searching it after damage
	trusted, asked := false, false // trusted: the record headers are intact; asked: that has been checked already
	end := h.first + storage.LSN(h.count)
	for lsn := h.first; lsn < end; lsn++ {
		n, ok := recordLen(payload)
		if ok && recordIntact(payload[:n], lsn, seed) {
			if g := recordGroup(payload); g != 0 {
				recs = append(recs, Record{LSN: lsn, Group: g, Last: recordLast(payload), Data: payload[recordHeaderSize:n:n]})
				payload = payload[n:]
				continue
			}
		}
		if !asked {
			trusted, asked = headersIntact(whole, h), true
		}
		if trusted {
			lost = append(lost, Lost{
				First: lsn, Last: lsn, Kind: payload[16], Reason: "the record fails its checksum",
				Group: recordGroup(payload), LastSeq: recordLast(payload),
			})
			payload = payload[n:]
			continue
		}
		if sums == nil {
			sums = crcspan.New(whole)
		}
		next, at := findRecord(whole, sums, len(whole)-len(payload), lsn+1, end, seed)
		lost = append(lost, Lost{First: lsn, Last: next - 1, Reason: "the record fails its checksum"})
		payload, lsn = whole[at:], next-1
	}
	return recs, lost
}

// headersIntact reports whether the headers of all records in a payload are intact.
func headersIntact(payload []byte, h *batchHeader) bool {
	headers := uint32(0)
	for range h.count {
		n, ok := recordLen(payload)
		if !ok {
			return false
		}
		headers = crc32.Update(headers, castagnoli, payload[:recordHeaderSize])
		payload = payload[n:]
	}
	return len(payload) == 0 && headers == h.crc
}

// findRecord searches payload, after the offset from, for the first intact record with an LSN in
// [lo, end). It returns the record's LSN and offset, or end and len(payload) if there is none. A
// publisher cannot forge a record inside a message, because the checksum depends on the segment's
// random ID (epoch). Nor can a publisher slow down the search, which takes constant time per
// offset, whatever length is stored there.
func findRecord(payload []byte, sums *crcspan.Sums, from int, lo, end storage.LSN, seed uint32) (storage.LSN, int) {
	sum := func(at, n int) uint32 { // returns the stored checksum XOR the computed one, which is LSN × lsnMix for an intact record
		return binary.LittleEndian.Uint32(payload[at:]) ^ sums.Update(seed, at+4, at+n)
	}
	for at := from + 1; lo < end && at+recordHeaderSize <= len(payload); at++ {
		b := payload[at:]
		n, ok := recordLen(b)
		if !ok || recordGroup(b) == 0 {
			continue
		}
		lsn := lo + storage.LSN(sum(at, n)*lsnUnmix-uint32(lo))
		if lsn >= end {
			continue
		}
		// With so many offsets and LSNs a checksum may match by chance, so the next record must
		// match too.
		rest := b[n:]
		if m, ok := recordLen(rest); lsn+1 == end && len(rest) == 0 || ok && sum(at+n, m) == uint32(lsn+1)*lsnMix {
			return lsn, at
		}
	}
	return end, len(payload)
}

// roundUp rounds n up to whole sectors.
func roundUp(n int64) int64 { return (n + sectorSize - 1) &^ (sectorSize - 1) }
