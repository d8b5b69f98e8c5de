package msgstore

import (
	"bytes"
	"runtime"
	"testing"

	"petiole/internal/testkit/storetest"
	"petiole/storage"
)

// Large messages lie between the portions, and one checkpoint in two writes its stamps as text.
func TestCoresShareACheckpoint(t *testing.T) {
	const n = 60_000
	message := func(seq uint64) storage.Message {
		m := storetest.Stamp(sale(seq))
		if seq%25_000 == 0 {
			m.Data = bytes.Repeat(m.Data, tailBytes/50)
		}
		return m
	}
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	var alone int64
	for _, cores := range []int{1, 2, maxPackers + 1} {
		runtime.GOMAXPROCS(cores)
		s := openCompressed(t)
		s.keepStamps = func() bool { return s.Applied() > 0 }
		for seq := uint64(1); seq <= n; seq++ {
			_, err := s.Append(message(seq))
			noError(t, err)
			if seq%(n/2) == 0 {
				checkpoint(t, s, s.Applied()+1)
			}
		}
		var found uint64
		noError(t, s.Range(1, func(m storage.Message) bool {
			if sameMessage(m, storetest.Text(message(found+1))) {
				found++
			}
			return found == m.Seq
		}))
		size := used(t, s)
		if cores == 1 {
			alone = size
		}
		if found != n || size > alone*103/100 {
			t.Errorf("%d cores have written %d of %d messages into %d bytes, and one core into %d", cores, found, n, size, alone)
		}
	}
}

// Run it with -cpu 1,2,4.
func BenchmarkCompressedCheckpoint(b *testing.B) {
	const batch = 50_000
	s := mustOpen(b, b.TempDir())
	s.compress, s.keepStamps = always, always
	var sales []storage.Message
	for seq := range uint64(batch) {
		m := storetest.Stamp(sale(seq))
		m.Seq = 0
		sales = append(sales, m)
	}
	for b.Loop() {
		b.StopTimer()
		for _, m := range sales {
			if _, err := s.Append(m); err != nil {
				b.Fatal(err)
			}
		}
		b.StartTimer()
		checkpoint(b, s, s.Applied()+1)
	}
	n := float64(s.State().Msgs)
	b.ReportMetric(n/b.Elapsed().Seconds(), "msgs/s")
	b.ReportMetric(float64(used(b, s))/n, "disk-B/msg")
}
