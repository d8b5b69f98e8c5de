package multiraft

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"petiole/storage/replication"
)

// BenchmarkWrite replicates commands of 128 bytes to three hosts on real files. The hosts run in
// one process, and the transport between them copies each frame once.
func BenchmarkWrite(b *testing.B) {
	for _, window := range []int{1, 5000} {
		b.Run(fmt.Sprint("window=", window), func(b *testing.B) {
			c := newCluster(b, 3, 1, true)
			defer c.close()
			c.create(stream, c.nodes...)
			r, tag, command := c.leader(stream), make(chan outcome, window), make([]byte, 128)
			term := r.serving()
			b.ReportAllocs()
			for n := 1; b.Loop(); n++ {
				r.tags.Add(1)
				if err := r.g.Propose(term, replication.Normal, tag, command); err != nil {
					b.Fatal(err)
				}
				if n%min(window, 200) == 0 {
					r.g.Kick()
				}
				if n >= window {
					<-tag
				}
			}
		})
	}
}

// thousandGroups creates groups whose leaders are all on the first node.
func thousandGroups(b *testing.B) *cluster {
	c := newCluster(b, 3, 1, true)
	var wg sync.WaitGroup
	for id := range ID(1000) {
		wg.Go(func() { c.create(id+1, c.nodes...) })
	}
	wg.Wait()
	for id := range ID(1000) {
		c.agree(id + 1)
	}
	return c
}

// BenchmarkIdle measures the work of three hosts for one tick of 1,000 groups.
func BenchmarkIdle(b *testing.B) {
	c := thousandGroups(b)
	defer c.close()
	b.ReportAllocs()
	start := cpuTime()
	for b.Loop() {
		time.Sleep(tickInterval)
	}
	b.ReportMetric(100*float64(cpuTime()-start)/float64(b.Elapsed())/3, "%core/node")
}

// BenchmarkFailOver measures the time from a node's failure until its 1,000 groups serve again.
func BenchmarkFailOver(b *testing.B) {
	for range b.N {
		b.StopTimer()
		c := thousandGroups(b)
		b.StartTimer()
		c.nodes[0].close()
		for id := range ID(1000) {
			c.leader(id + 1)
		}
		b.StopTimer()
		c.close()
	}
}
