package reduce

import (
	"fmt"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/sources"
	"petiole/internal/testkit/effort"
)

func liveHeap() int64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// The worst case has the longest subjects and numbers, all fields and all statistics, and more
// subjects than fit. The bound covers the reducer and the stored form, which the stream keeps.
func TestMemoryIsBounded(t *testing.T) {
	data := strings.ReplaceAll(`{"a":N,"b":N,"c":N,"d":N,"e":N,"f":N,"g":N,"h":N,"tags":[{"n":"","v":N}]}`, "N", "99999999999999999999")
	const fields, stats = " fields=a,b,c,d,e,f,g,h", " stats=min,max,mean,sum,first,last"
	for text, tables := range map[string]int{
		"every=1d" + stats + fields:         1,
		"every=1d hold=7d" + stats + fields: 1,
		"changes" + fields:                  1,
		"changes read=list:tags,n,v every=1d hold=7d" + stats + ",increase": 3,
	} {
		before := liveHeap()
		d := newDriver(t, text)
		for i := range MaxKeys + 2000 {
			d.add(23*time.Hour, fmt.Sprintf("%0256d", i), data)
		}
		d.commit()
		d.sent = nil
		running := liveHeap() - before
		d.restart()
		most := max(running, liveHeap()-before)
		t.Logf("%s: %.1f MB", d.Rule(), float64(most)/1e6)
		if effort.Idle() && most > 25e6 || len(d.state) != tables*MaxKeys {
			t.Errorf("%s: %d bytes for %d keys", text, most, len(d.state))
		}
	}
}

// Each metric has a long name, and the most spans and outages.
func TestMemoryOfSparkplugIsBounded(t *testing.T) {
	before := liveHeap()
	d := newDriver(t, "changes deadband=9000 read=sparkplug every=1d time=tag stats=min,max,sum,first,last,increase")
	for round := range int64(effort.Pick(2, maxSpans+2)) {
		var birth, data strings.Builder
		for i := range int64(MaxKeys) {
			birth.WriteString(spBorn(fmt.Sprintf("%0230d", i), i, 2*round, spAt(2*round)))
			data.WriteString(spData(i, 2*round+1, spAt(2*round+1)))
		}
		d.add(time.Duration(2*round)*time.Minute, spGroup+"NBIRTH.n", birth.String())
		d.add(time.Duration(2*round+1)*time.Minute, spGroup+"NDATA.n", data.String())
		d.commit()
		d.sent = nil
	}
	used := liveHeap() - before
	t.Logf("%.1f MB", float64(used)/1e6)
	if effort.Idle() && used > 45e6 || len(d.extras) > 2*MaxKeys+MaxKeys/pageTimelines+1 {
		t.Errorf("%d bytes and %d extras", used, len(d.extras))
	}
}

func TestTooManySubjectsCostLittle(t *testing.T) {
	d := newDriver(t, "changes")
	d.maxKeys = 100
	poll := func(prefix string, subjects, rounds int) (sentInLast uint64) {
		for range rounds {
			before := d.Counts().Sent
			for i := range subjects {
				d.add(0, fmt.Sprint(prefix, i), "1")
			}
			sentInLast = d.Counts().Sent - before
		}
		return sentInLast
	}
	if sent := poll("old", 110, 5); sent > 12 || d.Counts().Untracked != d.Counts().Sent-100 {
		t.Errorf("10 subjects too many: %d sent in a round, %+v", sent, d.Counts())
	}
	if sent := poll("new", 100, 100); sent > 0 {
		t.Errorf("%d new subjects have not replaced silent ones", sent)
	}
}

// Work is what a reducer allocates and stores, which does not depend on the machine's speed.
func TestWorkIsLinear(t *testing.T) {
	work := func(text string, readings, subjects int) [3]uint64 {
		r := New(parse(t, text))
		var before, after runtime.MemStats
		var stored int
		runtime.ReadMemStats(&before)
		for i := range readings {
			r.Add(Reading{Seq: uint64(i), Time: epoch, Arrival: epoch, Subject: strconv.Itoa(1e6 + i%subjects), Data: []byte{'0' + byte(i%7)}})
			if i%100 == 99 {
				for _, c := range r.Take().Changes {
					stored += len(c.Value)
				}
			}
		}
		runtime.ReadMemStats(&after)
		return [...]uint64{after.Mallocs - before.Mallocs, after.TotalAlloc - before.TotalAlloc, uint64(stored)}
	}
	for _, text := range []string{"every=1h", "changes"} {
		for _, subjects := range [][2]int{{1, 1}, {1000, MaxKeys}} {
			few, many := work(text, 5000, subjects[0]), work(text, 50000, subjects[1])
			for i, name := range []string{"allocations", "allocated bytes", "stored bytes"} {
				if many[i] > 12*few[i] {
					t.Errorf("%s on %v subjects: %d %s, and %d for ten times the readings", text, subjects, few[i], name, many[i])
				}
			}
		}
	}
}

// watched returns a reducer with a table of sources, as at an edge.
func watched(t testing.TB, text string) *Reducer {
	r := New(parse(t, text))
	r.Watch(sources.New(plan.Each{}, r.Rule()).Add)
	return r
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
				r := watched(b, text)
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

// A gateway polls 10,000 tags, and sends 100 in each message. Every fifth round changes them.
func BenchmarkTags(b *testing.B) {
	const perMessage = 100
	for _, format := range tagFormats {
		var payloads [][]byte
		for round := range 10 {
			for first := 0; first < MaxKeys; first += perMessage {
				payloads = append(payloads, []byte(tagMessage(format, first, first+perMessage, 1000+round+round/5*100)))
			}
		}
		for _, text := range []string{"changes deadband=1%", "every=1m", "changes deadband=1% every=1m stats=mean,increase hold=1h"} {
			b.Run(format+"/"+text, func(b *testing.B) {
				b.ReportAllocs()
				r := watched(b, text+" read="+format)
				for i := 0; b.Loop(); i++ {
					now := epoch + int64(i)*int64(10*time.Millisecond)
					r.Add(Reading{Seq: uint64(i), Time: now, Arrival: now, Subject: "iotgateway", Data: payloads[i%len(payloads)]})
					if r.Size() >= 1<<20 {
						r.Take()
					}
				}
				b.ReportMetric(float64(b.N*perMessage)/b.Elapsed().Seconds(), "tags/s")
			})
		}
	}
}

func TestSteadyReadingsAllocateNothing(t *testing.T) {
	for _, text := range []string{"every=1h fields=v by=k", "changes every=1h fields=v by=k"} {
		r, m := watched(t, text), Reading{Time: epoch, Arrival: epoch, Subject: "s", Data: []byte(`{"v":1,"k":"a"}`)}
		if n := testing.AllocsPerRun(100, func() { r.Add(m) }); n > 0 {
			t.Errorf("%s: %v allocations for each reading", text, n)
		}
	}
}
