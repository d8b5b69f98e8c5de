package msgstore

import (
	"bytes"
	"math"
	"testing"
	"time"

	"petiole/internal/testkit/effort"
	"petiole/storage"
)

// TestRescueTakesNoLonger fills a damaged chunk with bytes that make most offsets look like the
// start of a 48 KiB record. rescueChunk must not checksum each such candidate in full. That would
// take hundreds of times longer than for a chunk whose candidates are 20 bytes long.
func TestRescueTakesNoLonger(t *testing.T) {
	seal := newSealer([16]byte{1, 2, 3}, bucketMsgs)
	const base = 100
	rescue := func(pattern []byte) time.Duration {
		m := storage.Message{Seq: base + 1, Time: 5, Subject: "s", Data: []byte("intact")}
		b := chunkBuilder{seal: seal, max: chunkMax}
		b.reset(base)
		b.add(&storage.Message{Seq: base, Time: 4, Subject: "s", Data: bytes.Repeat(pattern, 60_000/len(pattern))})
		b.add(&m)
		v := b.appendTo(nil)
		v[chunkHeader] ^= 1                               // damage the chunk's table
		v[chunkHeader+2*chunkEntry+recordFixed+2] ^= 0x40 // damage the length fields of the first message
		best := time.Duration(math.MaxInt64)
		for range 7 {
			found := 0
			began := time.Now()
			rescueChunk(seal, seqKey(base), v, func(got storage.Message, _ []byte) {
				found++
				if got.Seq != m.Seq || !bytes.Equal(got.Data, m.Data) {
					t.Fatalf("found %d: %.20q", got.Seq, got.Data)
				}
			})
			best = min(best, time.Since(began))
			if found != 1 {
				t.Fatalf("%d messages found", found)
			}
		}
		return best
	}
	short := rescue([]byte{1})
	long := rescue([]byte{1, 1, 0xff, 0xff, 2}) // this pattern makes the most offsets parse as a record of about 48 KiB
	t.Logf("%v, %v", short, long)
	if effort.Idle() && long > 60*short {
		t.Errorf("with long records %v, with short ones %v", long, short)
	}
}
