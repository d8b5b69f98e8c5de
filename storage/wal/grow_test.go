package wal_test

import (
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/testkit/simfs"
	"petiole/storage/wal"
)

// A log starts with small segments, and keeps them under light load. Under full load its segments
// soon reach their maximum size, and the small ones are not recycled.
func TestSegmentsGrow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const full = 8 << 20
		disk := simfs.New(1)
		opt := func(o *wal.Options) { o.SegmentSize, o.Reserve = full, 2 }
		l := open(t, disk, opt)
		synctest.Wait()
		begins := disk.Used()
		if begins > 7<<20 {
			t.Fatalf("a log without a record takes %d bytes", begins)
		}
		fill := func(segments int, pause time.Duration) {
			t.Helper()
			for n := l.Stats().Bytes; l.Stats().Bytes < n+uint64(segments)*(2<<20); time.Sleep(pause) {
				if _, err := l.Append(1, nil, make([]byte, 128<<10)); err != nil {
					t.Fatal(err)
				}
				if err := l.Commit(); err != nil {
					t.Fatal(err)
				}
				if err := l.Trim(l.Applied()); err != nil {
					t.Fatal(err)
				}
				synctest.Wait()
			}
		}
		fill(4, 2*time.Second)
		if used := disk.Used(); used > begins+2<<20 {
			t.Errorf("with little to store it takes %d bytes, at first %d", used, begins)
		}
		fill(20, 0)
		sizes := map[int]int{}
		for _, suffix := range []string{".wal", ".spare"} {
			for _, name := range disk.Names(suffix) {
				sizes[len(disk.Contents(name))]++
			}
		}
		if len(sizes) != 1 || sizes[full] < 3 {
			t.Errorf("at full speed there are files of these lengths: %v, want %d bytes each", sizes, full)
		}
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
		l = open(t, disk, opt)
		synctest.Wait()
		if s := l.Space(); s.SegmentSize != full {
			t.Errorf("after a restart segments of %d bytes are allocated", s.SegmentSize)
		}
	})
}
