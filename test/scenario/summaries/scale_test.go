package summaries

import (
	"flag"
	"fmt"
	"runtime"
	"testing"
	"time"
)

var subjects = flag.Int("subjects", 2000, "the subjects of TestManyWindows")

func heap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // this empties the pools
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// More windows than one record holds outlast a restart, and close when the rule ends.
func TestManyWindows(t *testing.T) {
	run(t, bySubject("every=1h fields=a,b,c,d,e,f,g,h stats=min,max,mean,sum,first,last"), func(p *plant) {
		n := uint64(*subjects)
		for i := range n {
			_, err := p.js.Publish(fmt.Sprint("plant.m", i), []byte(`{"a":1.5,"b":2,"c":3,"d":4,"e":5,"f":6,"g":7,"h":8}`))
			p.Must("publish", err)
		}
		p.await(counts{reduced: n, open: n})
		p.edge.Stop()
		before := heap()
		p.start()
		time.Sleep(time.Minute)
		p.await(counts{reduced: n, open: n})
		p.T.Logf("the edge's heap with %d windows: %.1f MB", n, float64(heap()-before)/1e6)
		p.export(raw)
		p.awaitNoDerivedStream()
		if st := streamOf(p.hub, "OUT").State(); st.Msgs != n {
			p.T.Errorf("the hub has %d of %d summaries", st.Msgs, n)
		}
	})
}
