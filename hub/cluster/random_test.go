package cluster_test

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"
)

var seeds = flag.Uint64("seeds", 1, "how many seeds TestOverlappingChanges runs")

// Changes to streams overlap while nodes restart or are cut off. A change may fail, but in the end
// every stream must have its messages on the configured number of nodes.
func TestOverlappingChanges(t *testing.T) {
	for seed := range *seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			run(t, 4, nil, func(r *rig) { r.overlap(rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

func (r *rig) overlap(rnd *rand.Rand) {
	streams := []string{"A", "B"}
	r.net.SetDelay(2 * time.Millisecond)
	r.create("A", 1)
	r.create("B", 3)
	for round := uint64(2); round <= 4; round++ {
		var wg sync.WaitGroup
		for range 10 {
			r.disturb(rnd, streams[rnd.IntN(2)], &wg)
			time.Sleep(time.Millisecond << rnd.IntN(10))
		}
		r.net.Heal()
		wg.Wait()
		for _, name := range streams {
			r.publish(name, round)
		}
		r.healthy()
		for _, name := range streams {
			r.eventually(func() error { return r.check(name, r.entry(name).Config.Replicas, round) })
		}
	}
}

func (r *rig) disturb(rnd *rand.Rand, stream string, wg *sync.WaitGroup) {
	i, peer, replicas := rnd.IntN(4), r.Nodes[rnd.IntN(4)].Name, 1+rnd.IntN(4)
	n, kind := r.node(i), rnd.IntN(12)
	r.t.Logf("step %d on n%d: stream %s, peer %s, %d replicas", kind, i, stream, peer, replicas)
	switch kind {
	case 0, 1:
		r.Restart(i)
		return
	case 2:
		r.net.Partition([]string{r.Nodes[i].Name}, []string{peer})
		return
	}
	wg.Go(func() {
		ctx, cancel := context.WithTimeout(r.ctx, 2*time.Second)
		defer cancel()
		switch kind {
		case 3:
			n.RemovePeer(ctx, global, stream, peer)
		case 4:
			n.Drain(ctx, peer, replicas > 2)
		case 5:
			n.Rebalance(ctx)
		case 6:
			n.StepDown(ctx, global, stream, nil)
		case 7:
			n.MetaStepDown(ctx, nil)
		default:
			n.UpdateStream(ctx, global, config(stream, replicas, on(peer)))
		}
	})
}
