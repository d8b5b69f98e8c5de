//go:build rig

package quic_test

import (
	"slices"
	"testing"
	"time"

	"petiole/internal/testkit/linktest"
	"petiole/internal/testkit/testwait"
	"petiole/internal/testkit/udprelay"
	"petiole/sync/link"
)

// These take minutes and measure the link at its real timing:
//
//	go test -tags rig -run Rig -v ./sync/transport/quic

// Measures the time from the restart of a killed hub until it stores the first message that waited
// at the edge.
func TestRigHubRestart(t *testing.T) {
	r := newRig(t)
	addr := r.hub.Addr().String()
	r.edge(t, r.url(), func(o *link.EdgeOptions) { o.Config.Timing = link.Timing{} })
	real := func(c *link.HubConfig) { c.Timing = link.Timing{} }
	var took []time.Duration
	total := 0
	const tries = 40
	for i := range tries {
		r.stream.AddN(1, 100)
		total++
		r.targets.WaitCount(t, "PLANT", total)
		r.sock.Close() // as if the hub had been killed: the edge is not told that the connection has ended
		r.hub.Close()
		r.stream.AddN(1, 100)
		total++
		// The outages range from none to longer than the idle timeout.
		time.Sleep(time.Duration(i%8) * 1100 * time.Millisecond)
		r.startHub(t, addr, real)
		start := time.Now()
		r.targets.WaitCount(t, "PLANT", total)
		took = append(took, time.Since(start))
	}
	slices.Sort(took)
	t.Logf("first replayed message after the hub listens: median %v, 95 of 100 within %v, worst %v",
		took[tries/2], took[tries*95/100], took[tries-1])
	if took[tries*95/100] > 2500*time.Millisecond {
		t.Error("more than 2.5 s")
	}
}

// The network drops all packets for 20 s while the edge is sending its backlog.
func TestRigBlackHole(t *testing.T) {
	r := newRig(t)
	r.hub.Close()
	r.startHub(t, anyPort, func(c *link.HubConfig) { c.Timing = link.Timing{} })
	relay, err := udprelay.New(r.hub.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer relay.Close()
	relay.SetDelay(20 * time.Millisecond)
	r.targets.Lock()
	r.targets.Delay = 5 * time.Millisecond
	r.targets.Unlock()
	e := r.edge(t, "quic://"+relay.Addr(), func(o *link.EdgeOptions) {
		o.Config.Timing = link.Timing{}
		o.Config.Window = 500_000
	})
	r.stream.AddN(200_000, 100)
	r.targets.WaitCount(t, "PLANT", 10_000)
	start := time.Now()
	relay.SetBlackhole(true)
	testwait.Until(t, "outage seen", func() bool { return !e.Status().Connected })
	detected := time.Since(start)
	before := r.targets.Count("PLANT")
	time.Sleep(time.Until(start.Add(20 * time.Second)))
	relay.SetBlackhole(false)
	start = time.Now()
	r.targets.WaitCount(t, "PLANT", before+1)
	resumed := time.Since(start)
	r.targets.WaitCount(t, "PLANT", 200_000)
	linktest.InOrder(t, r.targets.Seqs("PLANT"), 1, 200_000)
	t.Logf("detected after %v, resumed %v after packets flowed again", detected, resumed)
	if detected > 12*time.Second || resumed > 2*time.Second {
		t.Error("too slow")
	}
}
