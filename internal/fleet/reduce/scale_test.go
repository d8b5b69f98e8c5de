package reduce

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"
)

func liveHeap() int64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// The worst case has the longest subjects and numbers, all fields and all statistics, and more
// subjects than fit. The bound covers the reducer. The stream keeps the stored form besides.
func TestMemoryIsBounded(t *testing.T) {
	data := strings.ReplaceAll(`{"a":N,"b":N,"c":N,"d":N,"e":N,"f":N,"g":N,"h":N}`, "N", "99999999999999999999")
	for _, text := range []string{"every=1d stats=min,max,mean,sum,first,last", "changes"} {
		before := liveHeap()
		d := newDriver(t, text+" fields=a,b,c,d,e,f,g,h")
		for i := range MaxKeys + 2000 {
			d.add(23*time.Hour, fmt.Sprintf("%0256d", i), data)
		}
		d.commit()
		d.sent = nil
		both, keys := liveHeap()-before, len(d.state)
		d.state = nil
		alone := liveHeap() - before
		t.Logf("%s: %.1f MB, with the stored form %.1f MB", d.Rule(), float64(alone)/1e6, float64(both)/1e6)
		if alone > 25e6 || keys != MaxKeys {
			t.Errorf("%s: %d bytes for %d keys", text, alone, keys)
		}
	}
}

// A reading is a till's line of about 200 bytes. The time for one must not grow with their number:
// compare -benchtime 200000x with 2000000x.
func BenchmarkJSON(b *testing.B) {
	var payloads [][]byte
	for i := range 997 {
		payloads = append(payloads, fmt.Appendf(nil, `{"InvoiceNo":536365,"StockCode":"85123A","Description":"A LANTERN OF WHITE METAL, LARGE","Quantity":%d,`+
			`"InvoiceDate":"2026-01-01 00:26:00","UnitPrice":2.55,"CustomerID":17850,"Country":"United Kingdom","Total":%d.35}`, i%9, i%7))
	}
	for _, text := range []string{"every=1h fields=Total,Quantity time=InvoiceDate by=Country", "changes deadband=2 fields=Total"} {
		for _, n := range []int{1, MaxKeys, 2 * MaxKeys} {
			subjects := make([]string, n)
			for i := range subjects {
				subjects[i] = fmt.Sprintf("pos.%d.sale", i)
			}
			b.Run(fmt.Sprintf("%s/subjects=%d", strings.Fields(text)[0], n), func(b *testing.B) {
				b.ReportAllocs()
				r := New(parse(b, text))
				for i := 0; b.Loop(); i++ {
					now := epoch + int64(i)*int64(time.Millisecond)
					r.Add(Reading{Seq: uint64(i), Time: now, Arrival: now, Subject: subjects[i%n], Data: payloads[i%len(payloads)]})
					if r.Size() >= 1<<20 {
						r.Take()
					}
				}
			})
		}
	}
}
