package msgstore

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"math"
	"sync"
	"sync/atomic"
	"weak"

	"github.com/klauspost/compress/zstd"

	"petiole/storage"
)

// A compressed chunk unpacks to the table and the records of a plain one (see chunk.go), so the
// rest of the store reads both alike. Numbers of a fixed size are little-endian.
//
//	0     1        5      13         15         19         23        31        33
//	┌─────┬────────┬──────┬──────────┬──────────┬──────────┬─────────┬─────────┬──────┬───────┬──────┐
//	│ 'Z' │ crc32c │ base │ messages │ bytes of │ crc32c   │ time of │ offset  │ runs │ sizes │ body │
//	│     │        │      │          │ records  │ of body  │ the last│ of body │      │       │      │
//	└─────┴────────┴──────┴──────────┴──────────┴──────────┴─────────┴─────────┴──────┴───────┴──────┘
//	        as in a plain chunk, and covers all that precedes the body
//
//	runs   pairs of uvarints, from base on: sequences skipped, sequences present
//	sizes  each message's storage.Message.Size, a varint relative to the previous one
//	body   a zstd frame. For one message it holds the record from its time on. For several it
//	       holds all times, each a varint relative to the previous one, and then each record
//	       from its lengths on
//
// The records' checksums would not compress, so they are verified before compressing, left out, and
// computed again after unpacking. Sequences, sizes and a time stay outside the body. If the body is
// damaged, the stream can then drop its messages and keep exact counters, as for any damaged
// record. Otherwise each flipped bit would need a repair, and so space for a second file.

const (
	compressedTag = 'Z'
	// Offsets in the header, and its length before the runs.
	atRecordBytes    = chunkHeader
	atBodySum        = atRecordBytes + 4
	atLastTime       = atBodySum + 4
	atBodyOffset     = atLastTime + 8
	compressedHeader = atBodyOffset + 2
	// compressedMax is the most that a chunk of several messages unpacks to, with the text of its stamps. It is
	// below chunkMax, because the stand-ins for damaged records may be a little longer than that.
	compressedMax = 63 << 10
	// recordTime is the offset of a record's time, after its checksum and sequence.
	recordTime = 6
	// maxUnpacked bounds a chunk of one message. Records of more than half of it stay plain.
	maxUnpacked = 128 << 20
	// largeRecord is the size from which a record may be a photo.
	largeRecord = 4 << 10
	// zstdWindow bounds the memory of encoder and decoder, whatever a message's size.
	zstdWindow = 128 << 10
	// zstdSlack is spare capacity that lets the decoder copy whole words.
	zstdSlack = 32
)

func isCompressed(v []byte) bool { return len(v) > 0 && v[0] == compressedTag }

// parseCompressed verifies a compressed chunk's header, and returns the chunk without its records.
func parseCompressed(s sealer, key, v []byte) (c chunk, err error) {
	if len(v) < compressedHeader || len(key) != 8 {
		return c, errLayout
	}
	head := int(binary.LittleEndian.Uint16(v[atBodyOffset:]))
	if head < compressedHeader || head > len(v) {
		return c, errLayout
	}
	if binary.LittleEndian.Uint32(v[1:]) != s.chunk(v[overhead:head], len(v)) {
		return c, errChecksum
	}
	c.base = binary.LittleEndian.Uint64(v[overhead:])
	c.n = int(binary.LittleEndian.Uint16(v[overhead+8:]))
	size, limit := binary.LittleEndian.Uint32(v[atRecordBytes:]), chunkMax
	if c.n == 1 {
		limit = maxUnpacked
	}
	if c.base != binary.BigEndian.Uint64(key) || c.base > math.MaxUint64-chunkSpan ||
		c.n == 0 || size > uint32(limit) || int(size) <= c.n*recordFixed {
		return c, errLayout
	}
	c.body = &body{
		frame: v[head:], sum: binary.LittleEndian.Uint32(v[atBodySum:]),
		size: int(size), time: int64(binary.LittleEndian.Uint64(v[atLastTime:])),
	}
	var sizes []byte
	c.table, sizes, err = decodeRuns(v[compressedHeader:head], c.n)
	if err == nil {
		c.body.fillers, err = decodeSizes(sizes, c.n, limit)
	}
	return c, err
}

// body is the compressed part of a chunk.
type body struct {
	frame []byte
	sum   uint32 // checksum of frame
	size  int    // length of the unpacked records
	time  int64  // of the last message
	// fillers holds, for each message, how much data gives standIn that message's size.
	fillers []int32
}

// sizeOf returns the storage.Message.Size of entry i.
func (b *body) sizeOf(i int) uint64 { return standIn.Size() + uint64(b.fillers[i]) }

// sizeWithout returns the total size of all entries but the given ones.
func (b *body) sizeWithout(entries []int) (size uint64) {
	for i := range b.fillers {
		size += b.sizeOf(i)
	}
	for _, i := range entries {
		size -= b.sizeOf(i)
	}
	return size
}

// standIn replaces a message of a damaged body.
var standIn = storage.Message{Subject: "?"}

// decodeSizes returns body.fillers for n messages, whose stand-ins must fit into limit bytes.
func decodeSizes(sizes []byte, n, limit int) ([]int32, error) {
	fillers := make([]int32, n)
	filler, fixed := -int64(standIn.Size()), recordSize(&standIn)-uvarintLen(0)
	for i := range fillers {
		delta, k := binary.Varint(sizes)
		filler += delta
		limit -= fixed + uvarintLen(int(filler)) + int(filler)
		if k <= 0 || filler < 0 || filler > maxUnpacked || limit < 0 {
			return nil, errLayout
		}
		fillers[i], sizes = int32(filler), sizes[k:]
	}
	return fillers, nil
}

// appendRuns encodes the sequences of rs.
func appendRuns(v []byte, base uint64, rs []rawRecord) []byte {
	for len(rs) > 0 {
		n := 1
		for n < len(rs) && rs[n].seq == rs[n-1].seq+1 {
			n++
		}
		v = appendNumbers(v, rs[0].seq-base, uint64(n))
		base, rs = rs[n-1].seq+1, rs[n:]
	}
	return v
}

// decodeRuns returns the table of a chunk with n messages. Its record offsets are zero.
func decodeRuns(runs []byte, n int) (table, rest []byte, err error) {
	table = make([]byte, 0, n*chunkEntry)
	for delta := uint64(0); n > 0; {
		var skip, count uint64
		runs, err = decodeNumbers(runs, &skip, &count)
		if err != nil || skip > chunkSpan || count > uint64(n) || delta+skip+count > chunkSpan+1 {
			return nil, nil, errLayout
		}
		delta, n = delta+skip, n-int(count)
		for range count {
			table = binary.LittleEndian.AppendUint32(table, uint32(delta))
			delta++
		}
	}
	return table, runs, nil
}

// codec holds a file's zstd state and the chunks that were read last. All its pointers are weak:
// the next garbage collection frees whatever is not in use, so an idle stream keeps nothing.
type codec struct {
	misses   atomic.Uint32 // attempts in a row on large new messages that have saved too little
	encoders [maxPackers]weakly[zstd.Encoder]
	decoder  weakly[zstd.Decoder]
	recent   [16]weakly[unpacked] // indexed by a part of the chunk's checksum
}

// unpacked is a chunk with its records, and the stored value that it came from.
type unpacked struct {
	value []byte
	chunk chunk
}

// weakly is a weak pointer that is safe for concurrent use.
type weakly[T any] struct {
	mu sync.Mutex
	p  weak.Pointer[T]
}

func (w *weakly[T]) load() *T {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.p.Value()
}

func (w *weakly[T]) store(v *T) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.p = weak.Make(v)
}

// encode appends a zstd frame to dst. Calls with the same encoder take turns.
func (c *codec) encode(encoder int, dst, src []byte) []byte {
	e := c.encoders[encoder].load()
	if e == nil {
		// NewWriter fails only for invalid options.
		e, _ = zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
			zstd.WithEncoderCRC(false), zstd.WithWindowSize(zstdWindow), zstd.WithLowerEncoderMem(true), zstd.WithAllLitEntropyCompression(true))
		c.encoders[encoder].store(e)
	}
	return e.EncodeAll(src, dst)
}

// decode appends the content of a zstd frame to dst. It fails if that exceeds the capacity of dst.
func (c *codec) decode(dst, frame []byte) ([]byte, error) {
	d := c.decoder.load()
	if d == nil {
		// NewReader fails only for invalid options. Without a reader it needs no Close.
		d, _ = zstd.NewReader(nil, zstd.WithDecodeAllCapLimit(true))
		c.decoder.store(d)
	}
	return d.DecodeAll(frame, dst)
}

// compressor encodes compressed chunks, and reuses its buffers.
type compressor struct {
	ds           *diskStore
	encoder      int // an index of the codec's
	content, out []byte
}

// compress returns a compressed chunk of rs, which is valid until the next call. It returns nil if
// that would save less than an eighth, or if a record is damaged and must stay recognisable.
//
// After maxBackoff such results for large new messages, as with photos, it makes only one attempt in maxBackoff.
func (z *compressor) compress(base uint64, rs []rawRecord) []byte {
	if !rs[0].fresh || len(rs[0].rec) < largeRecord {
		return z.attempt(base, rs)
	}
	misses := &z.ds.codec.misses
	if n := misses.Add(1); n > maxBackoff && n%maxBackoff != 0 {
		return nil
	}
	v := z.attempt(base, rs)
	if v != nil {
		misses.Store(0)
	}
	return v
}

func (z *compressor) attempt(base uint64, rs []rawRecord) []byte {
	seal, size := z.ds.msgs, 0
	v := appendRuns(append(z.out[:0], make([]byte, compressedHeader)...), base, rs)
	var previous uint64
	for _, r := range rs {
		var m storage.Message
		n, err := parseRecord(&m, base, r.rec)
		if err != nil || n != len(r.rec) || n > maxUnpacked/2 || !r.fresh && binary.LittleEndian.Uint32(r.rec) != seal.record(r.seq, r.rec[recordTime:]) {
			return nil
		}
		v, previous = binary.AppendVarint(v, int64(m.Size()-previous)), m.Size()
		size += n
	}
	copy(v[atLastTime:], rs[len(rs)-1].rec[recordTime:recordFixed])
	content := rs[0].rec[recordTime:]
	if len(rs) > 1 {
		z.content = appendColumns(z.content[:0], rs)
		content = z.content
	}
	head := len(v)
	v = z.ds.codec.encode(z.encoder, v, content)
	z.out = v
	if len(v) > len(content)-len(content)/8 {
		return nil
	}
	return sealCompressed(seal, v, head, base, len(rs), size)
}

// sealCompressed fills in the header of v, whose body begins at head and unpacks to n records of
// size bytes in all.
func sealCompressed(seal sealer, v []byte, head int, base uint64, n, size int) []byte {
	v[0] = compressedTag
	binary.LittleEndian.PutUint64(v[overhead:], base)
	binary.LittleEndian.PutUint16(v[overhead+8:], uint16(n))
	binary.LittleEndian.PutUint32(v[atRecordBytes:], uint32(size))
	binary.LittleEndian.PutUint32(v[atBodySum:], crc32.Checksum(v[head:], castagnoli))
	binary.LittleEndian.PutUint16(v[atBodyOffset:], uint16(head))
	binary.LittleEndian.PutUint32(v[1:], seal.chunk(v[overhead:head], len(v)))
	return v
}

// appendColumns appends the content of a body with several messages.
func appendColumns(v []byte, rs []rawRecord) []byte {
	var previous uint64
	for _, r := range rs {
		time := binary.LittleEndian.Uint64(r.rec[recordTime:])
		v, previous = binary.AppendVarint(v, int64(time-previous)), time
	}
	for _, r := range rs {
		v = append(v, r.rec[recordFixed:]...)
	}
	return v
}

// splitColumns is the inverse of appendColumns. It sets the records of c, without their checksums
// and sequences, and reports whether content is well-formed.
func (c *chunk) splitColumns(content []byte) bool {
	times := content
	for range c.n {
		var ok bool
		if _, content, ok = uvarint(content); !ok {
			return false
		}
	}
	c.recs = make([]byte, 0, c.body.size)
	var time int64
	for i := range c.n {
		delta, n := binary.Varint(times)
		time, times = time+delta, times[n:]
		var subject, header, data uint64
		rest, err := decodeNumbers(bytes.TrimPrefix(content, []byte{stampMark}), &subject, &header, &data)
		length := subject + max(header, 1) - 1 + data
		if err != nil || length > uint64(len(rest)) {
			return false
		}
		end := len(content) - len(rest) + int(length)
		c.setStart(i, len(c.recs))
		c.recs = binary.LittleEndian.AppendUint64(append(c.recs, 0, 0, 0, 0, 0, 0), uint64(time))
		c.recs, content = append(c.recs, content[:end]...), content[end:]
	}
	return len(content) == 0
}

func (c *chunk) setStart(i, offset int) {
	binary.LittleEndian.PutUint16(c.table[chunkEntry*i+2:], uint16(offset))
}

// unpack gives a compressed chunk its records, and leaves a plain chunk alone. If the body is
// damaged, each message gets a stand-in with a wrong checksum, which stays damaged wherever it moves.
func (ds *diskStore) unpack(c *chunk) {
	if c.recs != nil {
		return
	}
	if !ds.decodeBody(c) {
		c.recs = nil
		for i, filler := range c.body.fillers {
			m, at := standIn, len(c.recs)
			m.Seq, m.Time, m.Data = c.seq(i), c.body.time, make([]byte, filler)
			c.setStart(i, at)
			c.recs = appendRecord(c.recs, ds.msgs, c.base, &m)
			c.recs[at]++
		}
		return
	}
	for i := range c.n {
		rec := c.record(i)
		ds.msgs.sealRecord(c.seq(i), rec)
		binary.LittleEndian.PutUint16(rec[4:], uint16(c.delta(i)))
	}
}

// decodeBody decompresses the records of c, and reports whether they are intact. Only the size in
// the verified header decides how much it allocates.
func (ds *diskStore) decodeBody(c *chunk) bool {
	b := c.body
	if crc32.Checksum(b.frame, castagnoli) != b.sum {
		return false
	}
	var err error
	c.recs, err = ds.codec.decode(make([]byte, recordTime, b.size+zstdSlack), b.frame)
	return err == nil && (c.n == 1 || c.splitColumns(c.recs[recordTime:])) && len(c.recs) == b.size
}

// openChunk is like parseChunk, but also unpacks a compressed chunk.
func (ds *diskStore) openChunk(key, v []byte) (chunk, error) {
	c, err := parseChunk(ds.msgs, key, v)
	if err == nil {
		ds.unpack(&c)
	}
	return c, err
}

// readChunk is openChunk for readers, which often return for the chunk's next message. A cached
// chunk is used only if the stored bytes are the same, so neither a rewrite nor damage is missed.
func (ds *diskStore) readChunk(key, v []byte) (chunk, error) {
	if !isCompressed(v) || len(v) < compressedHeader || len(v) > compressedMax {
		return ds.openChunk(key, v)
	}
	slot := &ds.codec.recent[int(v[1])%len(ds.codec.recent)]
	if u := slot.load(); u != nil && bytes.Equal(u.value, v) && bytes.Equal(key, seqKey(u.chunk.base)) {
		return u.chunk, nil
	}
	v = bytes.Clone(v)
	c, err := ds.openChunk(key, v)
	if err == nil {
		slot.store(&unpacked{v, c})
	}
	return c, err
}

// rescue is rescueChunk for either kind of chunk. A compressed one survives a damaged key or tag.
func (ds *diskStore) rescue(key, v []byte, fn func(m storage.Message, rec []byte)) {
	if len(v) < chunkHeader {
		return
	}
	c, err := parseCompressed(ds.msgs, seqKey(binary.LittleEndian.Uint64(v[overhead:])), v)
	if err != nil {
		rescueChunk(ds.msgs, key, v, fn)
		return
	}
	ds.unpack(&c)
	for i := range c.n {
		if m, err := c.message(ds.msgs, i); err == nil {
			fn(m, c.record(i))
		}
	}
}

// shortened returns the value that replaces c when only its records rs remain.
func (ds *diskStore) shortened(c *chunk, rs []rawRecord) []byte {
	if c.compressed() {
		z := compressor{ds: ds}
		if v := z.compress(c.base, rs); v != nil {
			return v
		}
	}
	b := chunkBuilder{seal: ds.msgs, base: c.base}
	for _, r := range rs {
		b.move(r.seq, r.rec)
	}
	return b.appendTo(nil)
}
