package frame

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"github.com/klauspost/compress/zstd"
	"pgregory.net/rapid"

	"petiole/internal/jetstream/exportdata"
)

func always([]byte) bool { return true }
func never([]byte) bool  { return false }

func zstdReader(wire io.Reader) *Reader {
	r := NewReader(wire, 4<<20)
	r.Zstd = BatchLayout
	return r
}

// salesBatch returns the S2 frames of n sales of 500 articles, and of a message of noise random bytes.
func salesBatch(seed uint64, n, noise int) []byte {
	var b Builder
	b.Reset(1, 1, 1, 1, exportdata.Chain{})
	rnd := rand.New(rand.NewPCG(seed, 0))
	for i := range n {
		article := rand.NewPCG(rnd.Uint64N(500), 0)
		b.Msg(int64(i)*1000+rnd.Int64N(100), "pos", nil, fmt.Appendf(nil, "%d,%x %x,%d,United Kingdom", i/20, article.Uint64(), article.Uint64(), rnd.IntN(12)))
	}
	data := make([]byte, noise)
	_, _ = rand.NewChaCha8([32]byte{byte(seed)}).Read(data)
	b.Msg(0, "noise", nil, data)
	return b.AppendFrames(nil, true)
}

// Any series of batches arrives unchanged and no larger, and both ends have the same bounded history.
func TestZstdRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var p Packer
		var lane bytes.Buffer
		r, kept := zstdReader(&lane), 0
		r.Keep = func() (func(), error) {
			kept++
			return func() { kept-- }, nil
		}
		for seed := range rapid.Uint64Range(1, 6).Draw(t, "batches") {
			frames := salesBatch(seed, rapid.SampledFrom([]int{0, 9, 50, 1000}).Draw(t, "sales"), rapid.SampledFrom([]int{0, 300, 3 * MaxFrame}).Draw(t, "noise"))
			switch rapid.IntRange(0, 5).Draw(t, "kind") {
			case 4:
				_, b := genBatch(t)
				frames = b.AppendFrames(nil, true)
			case 5:
				p.Reset()
				lane.Write(Forget)
			}
			more := rapid.IntRange(0, 3).Draw(t, "last") < 3
			packed := p.Repack(frames, BatchLayout, func([]byte) bool { return more })
			lane.Write(packed)
			_, want, _ := zstdReader(bytes.NewReader(frames)).Next(nil)
			_, got, err := r.Next(nil)
			if err != nil || !bytes.Equal(got, want) || len(packed) > len(frames) {
				t.Fatalf("%d bytes became %d, and read as %d of %d: %v", len(frames), len(packed), len(got), len(want), err)
			}
			if !bytes.Equal(p.history, r.history) || cap(r.history) > historySize || !more && r.history != nil || p.Holds() != (kept == 1) {
				t.Fatalf("histories of %d and %d bytes, counted %d times", len(p.history), len(r.history), kept)
			}
		}
	})
}

func TestHistoryServesOnlyItsLane(t *testing.T) {
	batch := salesBatch(1, 500, 0)
	var own, other Packer
	first := own.Repack(batch, BatchLayout, always)
	again := own.Repack(batch, BatchLayout, always)
	if len(first) > len(batch)*3/4 || len(again) > len(first)/10 {
		t.Errorf("S2 takes %d bytes, zstd %d, and a repetition %d", len(batch), len(first), len(again))
	}
	if !bytes.Equal(other.Repack(batch, BatchLayout, always), first) {
		t.Error("a lane's frames depend on what another lane has sent")
	}
	r := zstdReader(bytes.NewReader(slices.Concat(first, Forget, again)))
	if _, _, err := r.Next(nil); err != nil {
		t.Fatal(err)
	}
	if _, _, err := r.Next(nil); !errors.Is(err, ErrMalformed) {
		t.Errorf("a frame that refers to a forgotten history: %v", err)
	}
}

func sealed(t Type, flags uint8, payload []byte) []byte {
	b := append(make([]byte, HeaderSize), payload...)
	seal(b, t, flags)
	return b
}

func TestBadZstdIsRefused(t *testing.T) {
	z, _ := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1))
	good := new(Packer).Repack(salesBatch(1, 50, 0), BatchLayout, never)[HeaderSize:]
	zeros := z.EncodeAll(make([]byte, MaxPayload), nil)
	const magic, run = "\x28\xb5\x2f\xfd", "\x02\x00\x10x" // a block that repeats a byte for 128 KiB
	runs := func(header string) []byte {
		return sealed(TypeBatch, FlagZstd, append([]byte(magic+header), bytes.Repeat([]byte(run), 10_000)...))
	}
	for name, wire := range map[string][]byte{
		"not zstd":             sealed(TypeBatch, FlagZstd, []byte("text")),
		"empty":                sealed(TypeBatch, FlagZstd, nil),
		"cut":                  sealed(TypeBatch, FlagZstd, good[:len(good)-1]),
		"also S2":              sealed(TypeBatch, FlagZstd|FlagS2, good),
		"history without zstd": sealed(TypeBatch, FlagHistory, good),
		"no batch":             sealed(TypePing, FlagZstd, good),
		"continued plainly":    append(sealed(TypeBatch, FlagZstd|FlagMore, good), sealed(TypeContinue, 0, good)...),
		"claims a gigabyte":    runs("\x80\x40\x00\x00\x00\x40"),
		"claims a byte":        runs("\x80\x40\x01\x00\x00\x00"),
		"claims no size":       runs("\x00\x40"),
		"a huge window":        runs("\x00\xa0"),
		"many zstd frames":     sealed(TypeBatch, FlagZstd, bytes.Repeat(zeros, 1000)),
		"a long column":        sealed(TypeBatch, FlagZstd, z.EncodeAll([]byte("\xff\xff\xff\xff\x07\x00\x00\x00\x00"), nil)),
		"bytes in no column":   sealed(TypeBatch, FlagZstd, zeros),
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, _, err := zstdReader(bytes.NewReader(wire)).Next(nil)
		runtime.ReadMemStats(&after)
		if n := after.TotalAlloc - before.TotalAlloc; !errors.Is(err, ErrMalformed) || n > 1<<20 {
			t.Errorf("%s: %v, after allocating %d bytes", name, err, n)
		}
	}
	endless := append(sealed(TypeBatch, FlagZstd|FlagMore, zeros), bytes.Repeat(sealed(TypeContinue, FlagZstd|FlagMore, zeros), 40)...)
	if _, _, err := zstdReader(bytes.NewReader(endless)).Next(nil); !errors.Is(err, ErrTooLarge) {
		t.Errorf("endless content: %v", err)
	}
}

// The input serves as a zstd payload, and as columns.
func FuzzZstd(f *testing.F) {
	var p Packer
	first := p.Repack(salesBatch(1, 20, 0), BatchLayout, always)
	f.Add(bytes.Clone(p.history))
	f.Add(p.Repack(salesBatch(2, 20, 0), BatchLayout, always)[HeaderSize:])
	f.Fuzz(func(t *testing.T, in []byte) {
		r := zstdReader(bytes.NewReader(slices.Concat(first, sealed(TypeBatch, FlagZstd|FlagHistory, in))))
		for range 2 {
			if _, content, _ := r.Next(nil); len(content) > MaxPayload {
				t.Fatalf("one frame expands to %d bytes", len(content))
			}
		}
		if batch, _ := BatchLayout.join(nil, in); len(batch) > len(in) {
			t.Fatalf("columns of %d bytes join to %d", len(in), len(batch))
		}
	})
}

func BenchmarkZstd(b *testing.B) {
	var batches [16][]byte
	for i := range batches {
		batches[i] = salesBatch(uint64(i), 1000, 0)
	}
	var p Packer
	var lane bytes.Buffer
	var buf []byte
	r := zstdReader(&lane)
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		lane.Write(p.Repack(batches[i%len(batches)], BatchLayout, always))
		_, buf, _ = r.Next(buf)
	}
}

// Random payloads shrink only by their records. Text of 64 letters shrinks with zstd, though not with S2.
func TestZstdBacksOff(t *testing.T) {
	var p Packer
	random := rand.NewChaCha8([32]byte{})
	packed := func(batches int, mask byte) (n int) {
		for range batches {
			var b Builder
			b.Reset(1, 1, 1, 1, exportdata.Chain{})
			for data := make([]byte, 128); b.Fits(len(data) + 1); b.Msg(0, "s", nil, data) {
				for i := range data {
					data[i] = byte(random.Uint64()) & mask
				}
			}
			if frames := b.AppendFrames(nil, false); len(p.Repack(frames, BatchLayout, never)) < len(frames) {
				n++
			}
		}
		return n
	}
	if n := packed(3*tryEvery, 0xff); n != tryEvery+2 {
		t.Errorf("%d random batches were packed, want %d", n, tryEvery+2)
	}
	if n := packed(tryEvery, 0x3f); n != tryEvery {
		t.Errorf("%d batches of text were packed, want %d", n, tryEvery)
	}
}
