package quic_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	mrand "math/rand/v2"
	"net"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/linktest"
	"petiole/internal/testkit/simnet"
	"petiole/internal/testkit/testwait"
	"petiole/internal/testkit/udprelay"
	"petiole/sync/link"
	"petiole/sync/session"
	"petiole/sync/transport"
	"petiole/sync/transport/quic"
)

// arrived returns a function that reports whether every export is active and the hub has its
// messages up to the sequence last.
func arrived(e *link.Edge, last uint64) func() bool {
	return func() bool {
		for _, x := range e.Status().Exports {
			if !x.Active || x.Through != last {
				return false
			}
		}
		return true
	}
}

// Several exports send large messages at once over a path with delay. An export that has to wait
// must not use up the connection's receive window.
func TestLargeMessagesTogether(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.hub.Close()
		r.startHub(t, anyPort, func(c *link.HubConfig) { c.Timing = link.Timing{} })
		r.net.setDelay(5 * time.Millisecond)
		exports := r.sources.Exports(8, 2, 1_000_000)
		e := r.edge(t, r.url(), func(o *link.EdgeOptions) { o.Config.Exports, o.Config.Timing = exports, link.Timing{} })
		testwait.Until(t, "all large messages at the hub", arrived(e, 2))
		if st := e.Status(); st.Connects != 1 {
			t.Errorf("the edge had to connect %d times: %s", st.Connects, st.LastError)
		}
	})
}

// The link works over a path with IPv6's minimum MTU of 1,280, even if the MTU drops in the middle
// of a replay.
func TestSmallMTU(t *testing.T) {
	r := newRig(t)
	relay, err := udprelay.New(r.hub.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer relay.Close()
	const least = 1280 - 40 - 8 // without the headers of IPv6 and UDP
	relay.SetMTU(least)
	r.stream.AddN(2000, 100)
	e := r.edge(t, "quic://"+relay.Addr(), nil)
	r.targets.WaitCount(t, "PLANT", 2000)
	relay.SetMTU(0)
	r.stream.AddN(20_000, 100)
	r.targets.WaitCount(t, "PLANT", 3000)
	relay.SetMTU(least)
	r.targets.WaitCount(t, "PLANT", 22_000)
	if _, _, dropped := relay.Counts(); dropped > 0 || e.Status().Connects != 1 {
		t.Errorf("%d packets were too large, %d connections", dropped, e.Status().Connects)
	}
}

func TestGarbageOnThePort(t *testing.T) {
	r := newRig(t)
	e := r.edge(t, r.url(), nil)
	c, err := net.Dial("udp", r.hub.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	var before runtime.MemStats
	runtime.ReadMemStats(&before)
	rnd := mrand.New(mrand.NewPCG(1, 2))
	for range 5000 {
		p := make([]byte, 1+rnd.IntN(1400))
		rand.Read(p)
		if rnd.IntN(2) == 0 { // looks like the start of a handshake
			copy(p, []byte{0xc3, 0, 0, 0, 1, 8})
		}
		c.Write(p)
	}
	r.stream.AddN(1000, 100)
	r.targets.WaitCount(t, "PLANT", 1000)
	if st := e.Status(); st.Connects != 1 {
		t.Errorf("edge had to connect %d times", st.Connects)
	}
	var after runtime.MemStats
	runtime.ReadMemStats(&after)
	if grown := int64(after.HeapAlloc) - int64(before.HeapAlloc); effort.Idle() && grown > 64<<20 {
		t.Errorf("heap grew by %d bytes", grown)
	}
}

// TestResumeRoundTrips measures the time from the hub's first packet to the first stored message.
// The handshake and the hello take two round trips, and the first batch travels in the third.
func TestResumeRoundTrips(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		const rtt = 150 * time.Millisecond
		r.hub.Close()
		r.startHub(t, anyPort, func(c *link.HubConfig) { c.Timing = link.Timing{} })
		r.net.setDelay(rtt / 2)
		r.stream.AddN(1000, 100)
		r.edge(t, r.url(), func(o *link.EdgeOptions) { o.Config.Timing = link.Timing{} })
		r.targets.WaitCount(t, "PLANT", 1)
		if d := time.Since(r.net.from(r.hub.Addr()).first); d > rtt*5/2 {
			t.Errorf("took %.2f RTT, want 2.5 at most", float64(d)/float64(rtt))
		}
	})
}

// An idle link sends only two packets per ping interval, and still detects a dead hub.
func TestIdleLink(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		timing := quick
		timing.Ping = time.Second
		r.stream.AddN(1, 10)
		e := r.edge(t, r.url(), func(o *link.EdgeOptions) {
			o.Config.Timing = timing
			o.Disk = func() fleet.Disk { return fleet.Disk{Free: 1, Size: 2} }
		})
		testwait.Until(t, "acknowledged", func() bool { return e.Status().Exports[0].Through == 1 })
		testwait.Until(t, "the edge to have told of itself", func() bool { return r.hub.Fleet(time.Now())[0].Disk.Size == 2 })
		time.Sleep(timing.Ping / 2) // wait until the last acknowledgements have been exchanged
		before, _ := r.net.total()
		const pings = 10
		time.Sleep(pings * timing.Ping)
		if after, _ := r.net.total(); after-before > 2*pings || after-before < 2*(pings-1) {
			t.Errorf("%d packets in the time of %d pings", after-before, pings)
		}
		r.net.blackhole.Store(true)
		testwait.Until(t, "outage seen", func() bool { return !e.Status().Connected })
		r.net.blackhole.Store(false)
		testwait.Until(t, "link up again", func() bool { return e.Status().Connected })
	})
}

// An idle edge detects a killed and restarted hub by the reset that answers its ping.
func TestIdleLinkToRestartedHub(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.hub.Close()
		long := func(c *link.HubConfig) { c.Timing.Idle = testwait.Patience }
		r.startHub(t, anyPort, long)
		addr := r.hub.Addr().String()
		var log linktest.Log
		timing := quick
		timing.Idle = 5 * time.Second // a ping draws the hub's reset after half of this timeout at the latest
		e := r.edge(t, r.url(), func(o *link.EdgeOptions) { o.Config.Timing, o.Log = timing, log.Logger() })
		testwait.Until(t, "the link is up", func() bool { return e.Status().Connected })
		time.Sleep(time.Second) // the link falls idle
		r.sock.Close()          // as if the hub had been killed: the edge is not told that the connection has ended
		r.hub.Close()
		r.startHub(t, addr, long)
		testwait.Until(t, "the link is up again", func() bool { return e.Status().Connects == 2 })
		if log.Count("was restarted") != 1 {
			t.Errorf("log says\n%s", log.All())
		}
	})
}

// Small sensor messages that are exported one at a time take few bytes on the wire, and so do their
// acknowledgements.
func TestBytesOfReadings(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		timing := quick
		timing.Ping = testwait.Patience
		e := r.edge(t, r.url(), func(o *link.EdgeOptions) { o.Config.Timing = timing })
		const before, counted = 5, 40
		var start int
		for i := range before + counted {
			if i == before {
				_, start = r.net.total()
			}
			r.stream.Add(fmt.Appendf(nil, `{"ts":"2026-03-14T09:00:%02d.%03dZ","line":4,"temp":%.2f,"bar":%.2f,"rpm":%d,"state":"run"}`,
				i, i*379%1000, 60+float64(i*37%100)/20, 6+float64(i*53%100)/100, 480+i*7%40))
			testwait.Until(t, "acknowledged", func() bool { return e.Status().Exports[0].Through == uint64(i+1) })
		}
		_, end := r.net.total()
		if n := (end - start) / counted; n > 200 {
			t.Errorf("%d bytes for a reading", n)
		}
	})
}

// failingSocket fails to read while broken is set.
type failingSocket struct {
	net.PacketConn
	broken *atomic.Bool
}

func (s failingSocket) ReadFrom(p []byte) (int, net.Addr, error) {
	n, addr, err := s.PacketConn.ReadFrom(p)
	if s.broken.Load() {
		return 0, nil, syscall.ENOMEM
	}
	return n, addr, err
}

// After a read error the hub reports that it is down, until it listens again.
func TestListensAgain(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		var broken atomic.Bool
		r.hub.Close()
		r.socket = func(network string, addr *net.UDPAddr) (net.PacketConn, error) {
			if broken.Load() {
				return nil, errors.New("no socket")
			}
			sock, err := r.net.listen(network, addr)
			return failingSocket{sock, &broken}, err
		}
		r.startHub(t, anyPort, nil)
		r.edge(t, r.url(), nil)
		for round := 1; round <= 2; round++ {
			r.stream.AddN(1, 8)
			r.targets.WaitCount(t, "PLANT", round)
			if err := r.hub.Err(); err != nil {
				t.Fatal(err)
			}
			broken.Store(true)
			testwait.Until(t, "the cause in the status", func() bool { return strings.Contains(r.hub.Status().Down, "no socket") })
			broken.Store(false)
		}
		r.stream.AddN(1, 8)
		r.targets.WaitCount(t, "PLANT", 3)
		linktest.InOrder(t, r.targets.Seqs("PLANT"), 1, 3)
	})
}

// routeless fails to write while down is set.
type routeless struct {
	net.PacketConn
	down *atomic.Bool
}

func (s routeless) WriteTo(p []byte, addr net.Addr) (int, error) {
	if s.down.Load() {
		return 0, &net.OpError{Op: "write", Err: syscall.ENETUNREACH}
	}
	return s.PacketConn.WriteTo(p, addr)
}

// A connection survives a moment without a route. If that lasts, the status names the cause.
func TestNoRoute(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		var down atomic.Bool
		e := r.edge(t, r.url(), func(o *link.EdgeOptions) {
			o.Transport = &quic.Transport{Count: func(int, int) {}, Network: &simnet.Override{UDP: func(network string, addr *net.UDPAddr) (net.PacketConn, error) {
				sock, err := r.net.listen(network, addr)
				return routeless{sock, &down}, err
			}}}
		})
		r.stream.AddN(1, 8)
		r.targets.WaitCount(t, "PLANT", 1)
		down.Store(true)
		r.stream.AddN(1, 8)
		time.Sleep(time.Second)
		down.Store(false)
		r.targets.WaitCount(t, "PLANT", 2)
		if st := e.Status(); st.Connects != 1 {
			t.Errorf("the edge had to connect %d times: %s", st.Connects, st.LastError)
		}
		down.Store(true)
		testwait.Until(t, "the cause in the status", func() bool { return strings.Contains(e.Status().LastError, "cannot send packets") })
	})
}

// oneSource is a socket behind a firewall that passes only packets from the address that was dialed.
type oneSource struct {
	net.PacketConn
	probes *atomic.Int32 // counts those that have passed
}

func (s oneSource) ReadFrom(p []byte) (int, net.Addr, error) {
	for {
		n, from, err := s.PacketConn.ReadFrom(p)
		if err != nil {
			return n, from, err
		}
		if from.(*net.UDPAddr).IP.Equal(net.IPv4(127, 0, 0, 2)) {
			if p[0]&0xc0 == 0 {
				s.probes.Add(1)
			}
			return n, from, nil
		}
	}
}

// A hub that listens on all addresses sends its probes from the one that the edge has dialed.
func TestProbesKeepTheAddress(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux has several loopback addresses")
	}
	r := newRig(t)
	r.startHub(t, "0.0.0.0:0", nil)
	var probes atomic.Int32
	var current atomic.Pointer[session.Session]
	e := r.edge(t, fmt.Sprintf("quic://127.0.0.2:%d", r.hub.Addr().(*net.UDPAddr).Port), func(o *link.EdgeOptions) {
		o.Services = append(o.Services, current.Store)
		o.Transport = &quic.Transport{Network: &simnet.Override{UDP: func(network string, addr *net.UDPAddr) (net.PacketConn, error) {
			sock, err := net.ListenUDP(network, addr)
			return oneSource{sock, &probes}, err
		}}}
	})
	testwait.Until(t, "a link", func() bool { return e.Status().Connected })
	current.Load().Window().Conn.(transport.Prober).Probe(t.Context())
	testwait.Until(t, "the hub's answer", func() bool { return probes.Load() > 0 })
}
