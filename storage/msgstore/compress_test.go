package msgstore

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/bbolt"
	"pgregory.net/rapid"

	"petiole/storage"
)

func always() bool { return true }

// mostly returns an Options.Compress that is off for every fourth checkpoint.
func mostly() func() bool {
	n := 0
	return func() bool {
		n++
		return n%4 > 0
	}
}

func openCompressed(t *testing.T) *Store {
	t.Helper()
	s, err := Open(t.TempDir(), Options{Log: quiet(), noSync: true, Compress: always})
	noError(t, err)
	t.Cleanup(func() { _ = s.Close() })
	return s
}

func sale(seq uint64) storage.Message {
	r := rand.New(rand.NewPCG(seq, 1))
	return storage.Message{Seq: seq, Time: int64(seq)*1e9 + r.Int64N(1e9), Subject: "till.1", Data: fmt.Appendf(nil,
		`{"invoice":%d,"article":"%x","quantity":%d,"unit_price":%.2f,"customer":%d,"country":"United Kingdom"}`,
		seq/20, r.Uint32(), r.IntN(12), 20*r.Float64(), seq/20*7919%5000)}
}

// sell appends n sales, with a checkpoint after each batch.
func sell(t *testing.T, s *Store, n, batch int) {
	t.Helper()
	for i := 1; i <= n; i++ {
		_, err := s.Append(sale(s.State().Last + 1))
		noError(t, err)
		if i%batch == 0 {
			checkpoint(t, s, s.Applied()+1)
		}
	}
}

// wantSales checks that s has n sales, all unchanged.
func wantSales(t *testing.T, s *Store, n int) {
	t.Helper()
	found := 0
	noError(t, s.Range(1, func(m storage.Message) bool {
		if !sameMessage(m, sale(m.Seq)) {
			t.Fatalf("message %d is %q", m.Seq, m.Data)
		}
		found++
		return true
	}))
	if found != n {
		t.Fatalf("%d sales, want %d", found, n)
	}
}

// chunkOf returns the chunk that holds seq, and its stored value.
func chunkOf(t *testing.T, s *Store, seq uint64) (c chunk, value []byte) {
	t.Helper()
	noError(t, s.disk.view(func(tx *bbolt.Tx) (err error) {
		k, v := seekChunk(tx.Bucket(bucketMsgs).Cursor(), seq)
		value = bytes.Clone(v)
		c, err = s.disk.openChunk(k, value)
		return err
	}))
	return c, value
}

// wantCompressed checks that the chunks of s take at most a quarter of the messages' size.
func wantCompressed(t *testing.T, s *Store) {
	t.Helper()
	if stored, size := chunkBytes(t, s), int64(s.State().Bytes); stored > size/4 {
		t.Fatalf("%d bytes of messages take %d", size, stored)
	}
}

func TestCompressedChunkRoundTrip(t *testing.T) {
	z := compressor{ds: new(diskStore)}
	rapid.Check(t, func(t *rapid.T) {
		base := rapid.Uint64Range(1, 1<<60).Draw(t, "base")
		msgs := drawMessages(t, base)
		var rs []rawRecord
		for i := range msgs {
			m := &msgs[i]
			m.Data = append(m.Data, make([]byte, 200+recordSize(m))...)
			rs = append(rs, rawRecord{base: base, seq: m.Seq, rec: appendRecord(nil, z.ds.msgs, base, m)})
		}
		n, _ := fitting(base, rs, chunkMax)
		c, err := z.ds.openChunk(seqKey(base), z.compress(base, rs[:n]))
		if err != nil || c.n != n {
			t.Fatalf("%d of %d messages, %v", c.n, n, err)
		}
		for i := range n {
			if c.seq(i) != rs[i].seq || !bytes.Equal(c.record(i), rs[i].rec) {
				t.Fatalf("record %x became %x", rs[i].rec, c.record(i))
			}
		}
		rs[0].rec[len(rs[0].rec)-1]++
		if z.compress(base, rs[:n]) != nil {
			t.Fatal("a damaged record would get a valid checksum")
		}
	})
}

func TestCompressedFlipsAreNoticed(t *testing.T) {
	s := openCompressed(t)
	sell(t, s, 10, 10)
	_, v := chunkOf(t, s, 1)
	for bit := range 8 * len(v) {
		v[bit/8] ^= 1 << (bit % 8)
		c, err := s.disk.readChunk(seqKey(1), v)
		for i := 0; err == nil && i < c.n; i++ {
			if _, err := c.message(s.disk.msgs, i); err == nil {
				t.Fatalf("message %d is read although bit %d is flipped", c.seq(i), bit)
			}
		}
		v[bit/8] ^= 1 << (bit % 8)
		_, err = s.disk.readChunk(seqKey(1), v) // fills the cache
		noError(t, err)
	}
	rescued := 0
	s.disk.rescue(seqKey(99), v, func(storage.Message, []byte) { rescued++ })
	if rescued != 10 {
		t.Errorf("%d messages survive a damaged key", rescued)
	}
}

// Valid checksums do not prove that runs and content are well-formed.
func FuzzCompressedChunk(f *testing.F) {
	f.Add([]byte{0, 2, 62, 0}, []byte{2, 2, 1, 0, 0, 'a', 1, 0, 0, 'b'}, uint8(2), uint16(36))
	f.Add([]byte{0, 1, 62}, make([]byte, 1000), uint8(1), uint16(20))
	ds := new(diskStore)
	f.Fuzz(func(t *testing.T, runs, content []byte, n uint8, size uint16) {
		v := append(make([]byte, compressedHeader), runs...)
		v = sealCompressed(ds.msgs, ds.codec.encode(0, v, content), len(v), 1, int(n), int(size))
		c, err := ds.openChunk(seqKey(1), v)
		if err == nil && (!c.ordered() || n > 1 && len(c.recs) > chunkMax) {
			t.Fatalf("table %x, with %d bytes of records", c.table, len(c.recs))
		}
	})
}

// This holds for one packer. portion_test.go bounds the room that is left where the portions of several meet.
func TestCompressionFillsPages(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	for batch, n := range map[int]int{1: 600, 70: 7000, 20_000: 20_000} {
		s := openCompressed(t)
		sell(t, s, n, batch)
		wantSales(t, s, n)
		wantCompressed(t, s)
		for c, v := chunkOf(t, s, 1); c.last() < uint64(n); c, v = chunkOf(t, s, c.last()+1) {
			if limit := s.disk.chunkBytes(); len(v) > limit || len(v) < limit*4/5 {
				t.Fatalf("with checkpoints of %d, chunk %d has %d bytes", batch, c.base, len(v))
			}
		}
		runtime.GC()
		if c := &s.disk.codec; c.encoders[0].load() != nil || c.decoder.load() != nil {
			t.Error("an idle store keeps its zstd state")
		}
		checkedOnDisk(t, s)
	}
}

func TestCompressionBySizeAndContent(t *testing.T) {
	for _, size := range []int{128, 5000, 40_000, tailBytes, 600_000} {
		for _, noise := range []int{0, size / 2, size} {
			s, random := openCompressed(t), rand.NewChaCha8([32]byte{})
			var want [][]byte
			for i := range 4 + 50_000/size/2*2 {
				data := make([]byte, size)
				_, _ = random.Read(data[:noise])
				_, err := s.Append(storage.Message{Subject: "s", Time: 1, Data: data})
				noError(t, err)
				want = append(want, data)
				if i < 2 {
					checkpoint(t, s, s.Applied()+1)
				}
			}
			checkpoint(t, s, s.Applied()+1)
			_, err := s.Compact(t.Context(), CompactOptions{BytesPerSecond: -1})
			noError(t, err)
			for i, data := range want {
				m, err := s.Load(uint64(i + 1))
				if err != nil || !bytes.Equal(m.Data, data) {
					t.Fatalf("size %d, noise %d: message %d differs: %v", size, noise, i+1, err)
				}
			}
			c, _ := chunkOf(t, s, 3)
			noError(t, s.disk.view(func(tx *bbolt.Tx) error {
				if c.compressed() != (noise < size) || (formsOf(tx) == compressedForm) != c.compressed() || c.n > 1 && c.size() > 64<<10 {
					t.Errorf("size %d, noise %d: chunk of %d bytes, compressed %v, in the file %v", size, noise, c.size(), c.compressed(), formsOf(tx))
				}
				return nil
			}))
			checkedOnDisk(t, s)
		}
	}
}

// Rewritten chunks stay compressed after compression is turned off. A snapshot does not.
func TestCompressedRewrites(t *testing.T) {
	s := openCompressed(t)
	sell(t, s, 3000, 1000)
	s.compress = nil
	for seq := uint64(1); seq <= 3000; seq++ {
		if seq%3 != 1 {
			_, err := s.Remove(seq)
			noError(t, err)
		}
	}
	checkpoint(t, s, s.Applied()+1)
	wantCompressed(t, s)
	_, err := s.Compact(t.Context(), CompactOptions{BytesPerSecond: -1})
	noError(t, err)
	wantCompressed(t, s)
	wantSales(t, s, 1000)
	for _, compress := range []func() bool{nil, always} {
		dir := t.TempDir()
		noError(t, transfer(t, s, dir, ReceiveOptions{Compress: compress}, new(bytes.Buffer)))
		replica := openFast(t, dir)
		wantSales(t, replica, 1000)
		if c, _ := chunkOf(t, replica, 1); c.compressed() != (compress != nil) {
			t.Errorf("the receiver's chunk is compressed: %v", c.compressed())
		}
	}
}

// A search for text cannot see into compressed chunks, so this test unpacks all frames in the file.
func TestEraseCompressed(t *testing.T) {
	s := openCompressed(t)
	var lsn storage.LSN
	deleted, rest := secrets(t, s, &lsn)
	remains := func() bool {
		file, err := os.ReadFile(s.disk.path)
		noError(t, err)
		magic, buf := binary.LittleEndian.AppendUint32(nil, 0xFD2FB528), make([]byte, 0, 2<<20)
		return slices.ContainsFunc(bytes.Split(file, magic), func(frame []byte) bool {
			content, _ := s.disk.codec.decode(buf, slices.Concat(magic, frame)) // fails at the bytes after the frame
			return bytes.Contains(content, []byte(secret))
		})
	}
	if !remains() {
		t.Fatal("there is nothing to erase")
	}
	noError(t, s.Erase(deleted, atOnce))
	if remains() || filesWith(t, s.dir(), secret) != nil {
		t.Error("an erased message is in the file")
	}
	holds(t, s, rest)
	checkedOnDisk(t, s)
}

func TestDamageCostsOneCompressedChunk(t *testing.T) {
	for name, at := range map[string]int{"header": chunkHeader + 3, "body": 1000} {
		t.Run(name, func(t *testing.T) {
			s := openCompressed(t)
			sell(t, s, 2000, 2000)
			c, v := chunkOf(t, s, 500)
			noError(t, s.Close())
			damage(t, s.dir(), string(v), at)
			var findings []error
			_, err := Verify(s.dir(), func(err error) { findings = append(findings, err) })
			if want := fmt.Sprintf("%d more, up to message %d", c.n-1, c.last()); err != nil || len(findings) > 2 || !strings.Contains(fmt.Sprint(findings), want) {
				t.Errorf("found %v, want %q: %v", findings, want, err)
			}
			s = openFast(t, s.dir())
			_, err = s.Load(500)
			if seq, _ := storage.Damaged(err); err == nil || name == "body" && seq != 500 {
				t.Fatalf("the damaged message gives %v", err)
			}
			r, err := s.Repair(t.Context(), nil)
			if want := []storage.Span{{First: c.base, Last: c.last()}}; err != nil || !slices.Equal(r.Lost, want) {
				t.Fatalf("lost %v, want %v: %v", r.Lost, want, err)
			}
			wantSales(t, s, 2000-c.n)
			wantCompressed(t, s)
		})
	}
}

func TestDisplacedMeasuresBothEnds(t *testing.T) {
	const incoming = 50_000
	for name, c := range map[string]struct {
		oldest, newest    func() bool
		free, least, most int64
	}{
		"plain":                 {nil, nil, 20_000, 30_000, 30_000},
		"compressed":            {always, always, 0, incoming * 9 / 10, incoming * 3 / 2},
		"compressed, with room": {always, always, 20_000, 0, 0},
		"switched on":           {nil, always, 0, incoming / 10, incoming / 3},
		"switched off":          {always, nil, 0, incoming * 4, incoming * 10},
	} {
		s := openCompressed(t)
		for _, s.compress = range []func() bool{c.oldest, c.newest} {
			sell(t, s, 4000, 4000)
		}
		if got, err := s.Displaced(incoming, c.free); err != nil || got < c.least || got > c.most {
			t.Errorf("%s: %d bytes, want %d to %d: %v", name, got, c.least, c.most, err)
		}
	}
}

func TestLargeMessagesShareChunks(t *testing.T) {
	for name, c := range map[string]struct {
		n, every, size int
		same           bool
		percent        int64
	}{
		"the same logo in each": {400, 1, 6000, true, 18},
		"a photo now and then":  {6000, 30, 9000, false, 85},
	} {
		s, random, image := openCompressed(t), rand.NewChaCha8([32]byte{}), make([]byte, c.size)
		for i := range c.n {
			m := sale(uint64(i + 1))
			if i%c.every == 0 {
				if i == 0 || !c.same {
					_, _ = random.Read(image)
				}
				m.Data = append(m.Data, image...)
			}
			_, err := s.Append(m)
			noError(t, err)
		}
		checkpoint(t, s, 1)
		for _, after := range []string{"checkpoint", "compaction"} {
			if w, err := s.Waste(); err != nil || w.Used > w.Live*c.percent/100 {
				t.Errorf("%s: %d bytes take %d after a %s: %v", name, w.Live, w.Used, after, err)
			}
			_, err := s.Compact(t.Context(), CompactOptions{BytesPerSecond: -1})
			noError(t, err)
		}
		checkedOnDisk(t, s)
	}
}

func TestSnapshotAsksForRoomInTheReceiversForm(t *testing.T) {
	s := openCompressed(t)
	sell(t, s, 5000, 5000)
	for _, compress := range []func() bool{nil, always} {
		var asked int64
		err := transfer(t, s, t.TempDir(), ReceiveOptions{Compress: compress, Room: func(written, more int64) error {
			asked = written + more
			return ErrPostponed
		}}, new(bytes.Buffer))
		if size := int64(s.State().Bytes); err == nil || compress == nil && asked < size || compress != nil && asked > size/3 {
			t.Errorf("compressed %v: asks for %d bytes for messages of %d: %v", compress != nil, asked, size, err)
		}
	}
	if size, err := new(receiver).announced([]byte{99}); size != 99 || err != nil {
		t.Errorf("an older sender's size is %d: %v", size, err)
	}
}

// addMixed appends random readings, which are the smaller part of the messages and most of the file,
// between documents that compress well.
func addMixed(t *testing.T, s *Store, n int) {
	t.Helper()
	random := rand.NewChaCha8([32]byte{})
	for i := range n {
		m := storage.Message{Subject: "status", Time: 1, Data: bytes.Repeat([]byte("ok, "), 1750)}
		if i%9 > 0 {
			m.Subject, m.Data = "reading", make([]byte, 600)
			_, _ = random.Read(m.Data)
		}
		_, err := s.Append(m)
		noError(t, err)
	}
	checkpoint(t, s, s.Applied()+1)
}

func TestReclaimingMeasuresCompressedBytes(t *testing.T) {
	s := openCompressed(t)
	addMixed(t, s, 900)
	before := chunkBytes(t, s)
	_, err := s.Purge("reading", 0, 0)
	noError(t, err)
	checkpoint(t, s, s.Applied()+1)
	if after := chunkBytes(t, s); after > before/10 || s.State().Msgs != 100 {
		t.Errorf("%d messages take %d of formerly %d bytes", s.State().Msgs, after, before)
	}
	checkedOnDisk(t, s)
}

func TestReclaimingOnAFullDisk(t *testing.T) {
	s := openFast(t, t.TempDir())
	addMixed(t, s, 9000)
	before := chunkBytes(t, s)
	_, err := s.Purge("reading", 0, 0)
	noError(t, err)
	w, err := s.Waste()
	noError(t, err)
	s.disk.db.MaxSize = int(w.File)
	checkpoint(t, s, s.Applied()+1)
	if after := chunkBytes(t, s); after > before*2/3 {
		t.Errorf("the chunks take %d of formerly %d bytes", after, before)
	}
	checkedOnDisk(t, s)
}

func TestReplacingAValueUnpacksNothing(t *testing.T) {
	s := openCompressed(t)
	for seq := uint64(1); seq <= 4000; seq++ {
		m := sale(seq)
		m.Subject = fmt.Sprint("key.", seq%2000)
		_, err := s.Append(m)
		noError(t, err)
	}
	checkpoint(t, s, 1)
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // the decoder is held weakly
	s.disk.codec.decoder.store(nil)
	want := s.State().Bytes
	for seq := uint64(1000); seq < 2000; seq += 7 {
		m := sale(seq)
		m.Subject = fmt.Sprint("key.", seq)
		want -= m.Size()
		_, err := s.Trim(m.Subject, 0, 1)
		noError(t, err)
	}
	if got, unpacked := s.State().Bytes, s.disk.codec.decoder.load() != nil; got != want || unpacked {
		t.Errorf("%d bytes are left, want %d; a chunk was unpacked: %v", got, want, unpacked)
	}
}

// An earlier compaction must not hide that compression has since freed most of the file.
func TestWasteAfterCompressionIsTurnedOn(t *testing.T) {
	w := Waste{File: 38 << 20, Used: 9 << 20, Live: 30 << 20, Stored: 9 << 20}
	w.estimate(storage.State{Msgs: 3000}, &compacted{size: 38 << 20, stored: 30 << 20})
	if !w.Worth {
		t.Errorf("not worth it: %+v", w)
	}
}
