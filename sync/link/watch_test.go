package link

import (
	"fmt"
	"testing"
	"time"

	"petiole/internal/fleet"
)

func TestSilence(t *testing.T) {
	var s silence
	for range 100 {
		s.tick(1, false)
	}
	if s.owed != 0 || s.quiet != 100 {
		t.Errorf("nothing is due, and %d ticks are owed after %d", s.owed, s.quiet)
	}
	s.tick(1, true)
	s.tick(1, false) // what was due once is until a packet comes
	if s.owed != 2 {
		t.Errorf("%d ticks are owed, want 2", s.owed)
	}
	s.tick(2, false)
	if s.owed != 0 || s.quiet != 1 {
		t.Errorf("after a packet %d ticks are owed, %d quiet", s.owed, s.quiet)
	}
}

// A link on which nothing happens is two packets for each ping, and notices all the same
// that the hub is gone.
func TestIdleLink(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		timing := quick
		timing.Ping = time.Second
		r.stream.addN(1, 10)
		e := r.edge(t, r.url(), func(o *EdgeOptions) {
			o.Config.Timing = timing
			o.Disk = func() fleet.Disk { return fleet.Disk{Free: 1, Size: 2} }
		})
		until(t, "acknowledged", func() bool { return e.Status().Exports[0].Through == 1 })
		until(t, "the edge to have told of itself", func() bool { return r.hub.Fleet(time.Now())[0].Disk.Size == 2 })
		time.Sleep(timing.Ping / 2) // for the last acknowledgements
		before, _ := r.net.total()
		const pings = 10
		time.Sleep(pings * timing.Ping)
		if after, _ := r.net.total(); after-before > 2*pings || after-before < 2*(pings-1) {
			t.Errorf("%d packets in the time of %d pings", after-before, pings)
		}
		r.net.blackhole.Store(true)
		until(t, "outage seen", func() bool { return !e.Status().Connected })
		r.net.blackhole.Store(false)
		until(t, "link up again", func() bool { return e.Status().Connected })
	})
}

// A hub that was killed and restarted is found by an idle edge through the reset with
// which it answers a ping.
func TestIdleLinkToRestartedHub(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.hub.Close()
		long := func(c *HubConfig) { c.Timing.Idle = patience }
		r.startHub(t, anyPort, long)
		addr := r.hub.Addr().String()
		var log lines
		timing := quick
		timing.Idle = 5 * time.Second // the reset comes after half of it
		e := r.edge(t, r.url(), func(o *EdgeOptions) { o.Config.Timing, o.Log = timing, log.logger() })
		until(t, "the link is up", func() bool { return e.Status().Connected })
		time.Sleep(time.Second) // the link falls idle
		r.hub.sock.Close()      // killed: nobody is told
		r.hub.Close()
		r.startHub(t, addr, long)
		until(t, "the link is up again", func() bool { return e.Status().Connects == 2 })
		if log.count("was restarted") != 1 {
			t.Errorf("log says\n%s", log.all())
		}
	})
}

// Readings that come one by one take few octets on the line, both ways.
func TestOctetsOfReadings(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		timing := quick
		timing.Ping = patience
		e := r.edge(t, r.url(), func(o *EdgeOptions) { o.Config.Timing = timing })
		const before, counted = 5, 40
		var start int
		for i := range before + counted {
			if i == before {
				_, start = r.net.total()
			}
			r.stream.add(fmt.Appendf(nil, `{"ts":"2026-03-14T09:00:%02d.%03dZ","line":4,"temp":%.2f,"bar":%.2f,"rpm":%d,"state":"run"}`,
				i, i*379%1000, 60+float64(i*37%100)/20, 6+float64(i*53%100)/100, 480+i*7%40))
			until(t, "acknowledged", func() bool { return e.Status().Exports[0].Through == uint64(i+1) })
		}
		_, end := r.net.total()
		if n := (end - start) / counted; n > 200 {
			t.Errorf("%d octets for a reading", n)
		}
	})
}

// Messages that may wait for others go together, and a backlog waits for nothing.
func TestLinger(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream.addN(manyWaiting, 10)
		e := r.edge(t, r.url(), func(o *EdgeOptions) { o.Config.Linger = patience })
		until(t, "the backlog is acknowledged", func() bool { return e.Status().Exports[0].Through == manyWaiting })
		r.stream.addN(1, 10)
		time.Sleep(time.Second)
		e.Close() // does not wait for it
		if x := e.Status().Exports[0]; x.Through != manyWaiting {
			t.Errorf("a message did not wait for others: %+v", x)
		}
		e = r.edge(t, r.url(), func(o *EdgeOptions) { o.Config.Linger = 500 * time.Millisecond })
		until(t, "the export runs", func() bool { return e.Status().Exports[0].Active })
		for range 9 {
			time.Sleep(10 * time.Millisecond)
			r.stream.addN(1, 10)
		}
		until(t, "acknowledged", func() bool { return e.Status().Exports[0].Through == manyWaiting+10 })
		r.sink.mu.Lock()
		defer r.sink.mu.Unlock()
		for _, p := range r.sink.streams["PLANT"].pos {
			if n := len(p.Ladder); p.Ladder[n-1].Through-p.Ladder[n-2].Through < 5 {
				t.Errorf("messages went one by one: %+v", p.Ladder)
			}
		}
	})
}
