package reduce

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
)

// A node polls 10,000 metrics of 100 devices. Every fifth round changes them.
func BenchmarkSparkplug(b *testing.B) {
	const perDevice, devices = 100, MaxKeys / 100
	for _, text := range []string{"changes deadband=1%", "every=1m time=tag stats=sum,increase", "changes deadband=1% every=1m stats=mean,increase hold=1h"} {
		b.Run(text, func(b *testing.B) {
			b.ReportAllocs()
			r := watched(b, text+" read=sparkplug")
			var birth strings.Builder
			var metrics [10][]byte
			for i := range int64(perDevice) {
				birth.WriteString(spBorn(fmt.Sprint("Line/Tag", i), i, 1000))
				for round := range int64(len(metrics)) {
					metrics[round] = append(metrics[round], spData(i, 1000+round+round/5*100)...)
				}
			}
			var subjects [devices]string
			for i := range subjects {
				subjects[i] = fmt.Sprint(spGroup, "DDATA.n.d", i)
				r.Add(Reading{Time: epoch, Arrival: epoch, Subject: fmt.Sprint(spGroup, "DBIRTH.n.d", i), Data: []byte(birth.String())})
			}
			var data []byte
			for i := 1; b.Loop(); i++ {
				now := epoch + int64(i)*int64(10*time.Millisecond)
				data = protowire.AppendVarint(append(data[:0], 1<<3), uint64(now/1e6))
				data = append(data, metrics[i/devices%len(metrics)]...)
				r.Add(Reading{Seq: uint64(i), Time: now, Arrival: now, Subject: subjects[i%devices], Data: data})
				if r.Size() >= 1<<20 {
					r.Take()
				}
			}
			b.ReportMetric(float64(b.N*perDevice)/b.Elapsed().Seconds(), "tags/s")
		})
	}
}
