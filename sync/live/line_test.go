package live

import (
	"bufio"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/base/httpproxy"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/linktest"
	"petiole/internal/testkit/simnet"
	"petiole/internal/testkit/testwait"
	"petiole/sync/link"
	"petiole/sync/priority"
	"petiole/sync/session"
	"petiole/sync/transport"
	"petiole/sync/transport/quic"
	"petiole/sync/transport/tcp"
)

// These tests run exports and live messages together, over the real transports on a simulated line.

var longLine = flag.Bool("longline", false, "also send 60 MB over each carrier, at 10 Mbit/s and 600 ms")

const (
	kbit        = 1000 / 8 // bytes per second
	messageSize = 500      // of exported messages, which do not compress
)

// lineRig is a shop with a backlog, and its hub.
type lineRig struct {
	*rig
	hosts         *simnet.Network
	near          string // the host at the edge's end of the line
	targets       *linktest.Targets
	shop          *edgeNode
	atHub, atEdge client

	mu      sync.Mutex
	session *session.Session // the edge's
}

// scenario describes a line and what the edge exports over it.
type scenario struct {
	transport   string
	line        simnet.Line
	rtt         time.Duration
	backlog     int             // bytes of each export
	priorities  []plan.Priority // of the exports; nil: one of normal priority
	limits      priority.Limits
	onlyExports bool
	jetStream   bool
	edit        func(*link.EdgeOptions) // makes further changes to the edge; may be nil
}

// on runs a test on each of the transports in a list such as "quic tcp proxy".
func (sc scenario) on(t *testing.T, transports string, test func(*testing.T, *lineRig)) {
	for sc.transport = range strings.FieldsSeq(transports) {
		t.Run(sc.transport, func(t *testing.T) { sc.run(t, test) })
	}
}

func (sc scenario) run(t *testing.T, test func(*testing.T, *lineRig)) {
	simulate(t, func(t *testing.T, base *rig) {
		r := &lineRig{rig: base, hosts: simnet.New(), near: "edge", targets: linktest.NewTargets()}
		edge, hub := r.hosts.Host("edge"), r.hosts.Host("hub")
		var proxy *httpproxy.Proxy
		if sc.transport == "proxy" { // the line begins at the proxy, so the edge's socket knows nothing of it
			r.near, proxy = "proxy", r.startProxy()
		}
		r.setLine(sc.line, sc.rtt)
		r.hubOptions = func(o *link.HubOptions) {
			o.Config.Users[0].Streams = []string{"PLANT*"}
			o.Targets, o.Transport, o.TCP = r.targets, &quic.Transport{Network: hub}, &tcp.Transport{Network: hub}
		}
		r.edgeOptions = func(o *link.EdgeOptions) {
			sources := linktest.NewSources("UNUSED", linktest.NewStream(1))
			o.Config.Exports = sources.Exports(max(len(sc.priorities), 1), sc.backlog/messageSize, messageSize)
			for i, p := range sc.priorities {
				o.Config.Exports[i].Priority = p
			}
			o.Config.URLs = []string{"quic://" + net.JoinHostPort(fmt.Sprint(hub.IP()), "7423")}
			o.Sources, o.Transport, o.TCP = sources, &quic.Transport{Network: edge}, &tcp.Transport{Network: edge}
			if o.Config.Transport, o.Config.Proxy = sc.transport, proxy; proxy != nil {
				o.Config.Transport = transport.TCP
			}
			o.Services = append(o.Services, func(s *session.Session) {
				s.Window().SetLimits(sc.limits)
				r.mu.Lock()
				defer r.mu.Unlock()
				r.session = s
			})
			if sc.edit != nil {
				sc.edit(o)
			}
		}
		r.jetStream = sc.jetStream
		r.atHub = r.client(r.hub(1).broker)
		if sc.onlyExports {
			r.shop = r.edge("shop")
		} else {
			r.shop = r.edge("shop", plan.Live{Up: "alarm.>", Prefix: "shop", Priority: plan.High}, plan.Live{Up: "log.>", Prefix: "shop"}, plan.Live{Down: "cmd.>", Prefix: "shop"})
			r.atEdge = r.client(r.shop.broker)
			r.atEdge.serve("cmd.>", "", "edge")
			r.atHub.serve("shop.alarm.>", "", "hub")
			testwait.Until(t, "the subscriptions to cross", func() bool {
				_, down := r.atHub.Request("shop.cmd.x", nil, time.Minute)
				_, up := r.atEdge.Request("alarm.x", nil, time.Minute)
				return down == nil && up == nil
			})
		}
		test(t, r)
		if n := r.shop.link.Status().Connects; n != 1 {
			t.Errorf("the edge has connected %d times", n)
		}
	})
}

// startProxy runs an HTTP proxy on a host of its own.
func (r *lineRig) startProxy() *httpproxy.Proxy {
	host := r.hosts.Host("proxy")
	ln, err := host.Listen(":3128")
	r.must(err)
	r.t.Cleanup(host.Kill)
	tunnel := func(near net.Conn) {
		defer near.Close()
		req, err := http.ReadRequest(bufio.NewReader(near))
		if err != nil {
			return
		}
		far, err := host.Dial(r.t.Context(), req.Host)
		if err != nil {
			return
		}
		defer far.Close()
		// The edge notices an error of these calls as the end of its connection.
		_, _ = io.WriteString(near, "HTTP/1.1 200 OK\r\n\r\n")
		go func() { _, _ = io.Copy(near, far) }()
		_, _ = io.Copy(far, near)
	}
	go func() {
		for near, err := ln.Accept(); err == nil; near, err = ln.Accept() {
			go tunnel(near)
		}
	}()
	proxy, err := httpproxy.Parse("http://proxy:3128")
	r.must(err)
	return proxy
}

func (r *lineRig) setLine(line simnet.Line, rtt time.Duration) {
	for _, ends := range [][2]string{{r.near, "hub"}, {"hub", r.near}} {
		r.hosts.SetLine(ends[0], ends[1], line)
		r.hosts.Slow(ends[0], ends[1], rtt/2)
	}
}

func (r *lineRig) setLimits(l priority.Limits) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.session.Window().SetLimits(l)
}

// stored returns the bytes of data that the hub has of an export.
func (r *lineRig) stored(export int) int {
	return r.targets.Count(fmt.Sprint("PLANTS", export)) * messageSize
}

// share runs during, and returns the first export's data as a percentage of the rate in that time.
func (r *lineRig) share(rate int, during func()) float64 {
	before, began := r.stored(0), time.Now()
	during()
	return 100 * float64(r.stored(0)-before) / (float64(rate) * time.Since(began).Seconds())
}

// requests sends a request each second, and returns the sorted times of the answers.
func (c client) requests(subject string, n int) []time.Duration {
	took := make([]time.Duration, n)
	var wg sync.WaitGroup
	for i := range took {
		wg.Go(func() {
			began := time.Now()
			if _, err := c.Request(subject, nil, time.Minute); err != nil {
				c.r.t.Errorf("request %d to %s: %v", i, subject, err)
			}
			took[i] = time.Since(began)
		})
		time.Sleep(time.Second)
	}
	wg.Wait()
	slices.Sort(took)
	return took
}

var thinLine = scenario{line: simnet.Line{Rate: 50 * kbit, Queue: time.Minute}, rtt: 300 * time.Millisecond, backlog: 1 << 20}

func TestRequestsDuringADrain(t *testing.T) {
	thinLine.on(t, "quic tcp proxy", func(t *testing.T, r *lineRig) {
		var took []time.Duration
		share := r.share(thinLine.line.Rate, func() { took = r.atHub.requests("shop.cmd.open", 100) })
		t.Logf("median %v, 95 of 100 within %v, all within %v; bulk has %.1f %% of the line", took[49], took[94], took[99], share)
		if took[94] > time.Second || share < 80 {
			t.Error("want 95 of 100 within 1 s, and 80 %")
		}
	})
}

// A flood of live messages takes the line from the exports, but leaves room for an alarm. The hub
// floods the other direction meanwhile, so each end's reports wait in the other's queue.
func TestAlarmsDuringFloods(t *testing.T) {
	if testing.Short() {
		t.Skip("takes a second")
	}
	sc := thinLine
	sc.line.Rate, sc.transport = 200*kbit, "quic"
	sc.run(t, func(t *testing.T, r *lineRig) {
		r.atHub.serve("shop.log.>", "", "hub")
		var floods sync.WaitGroup
		floods.Go(func() { r.atHub.flood("shop.cmd.x", 2*sc.line.Rate, 100*time.Second) })
		floods.Go(func() { r.atEdge.flood("log.x", 2*sc.line.Rate, 100*time.Second) })
		took := r.atEdge.requests("alarm.fire", 100)
		floods.Wait()
		t.Logf("median %v, 95 of 100 within %v", took[49], took[94])
		if took[49] > time.Second || took[94] > 2*time.Second {
			t.Error("want the median within 1 s, and 95 of 100 within 2 s")
		}
	})
}

// flood publishes rate bytes per second that do not compress.
func (c client) flood(subject string, rate int, d time.Duration) {
	random, data := rand.NewChaCha8([32]byte{}), make([]byte, rate/10)
	for range d / (100 * time.Millisecond) {
		_, _ = random.Read(data) // never fails
		if err := c.Publish(subject, data); err != nil {
			c.r.t.Error(err)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// The window follows a line that changes.
func TestLineChanges(t *testing.T) {
	if testing.Short() {
		t.Skip("takes half a second")
	}
	sc := thinLine
	sc.transport, sc.backlog = "quic", 3<<20
	sc.run(t, func(t *testing.T, r *lineRig) {
		for _, to := range []struct {
			rate        int
			rtt, settle time.Duration
		}{
			{200 * kbit, 60 * time.Millisecond, 5 * time.Second},
			{200 * kbit, 700 * time.Millisecond, 20 * time.Second},
			{50 * kbit, 300 * time.Millisecond, 30 * time.Second},
		} {
			r.setLine(simnet.Line{Rate: to.rate}, to.rtt)
			time.Sleep(to.settle)
			var took []time.Duration
			share := r.share(to.rate, func() { took = r.atHub.requests("shop.cmd.open", 20) })
			t.Logf("%d kbit/s at %v: median %v; bulk has %.1f %% of the line", to.rate/kbit, to.rtt, took[10], share)
			if took[10] > to.rtt+600*time.Millisecond || share < 70 {
				t.Error("want at most 600 ms more than the round trip, and 70 %")
			}
		}
	})
}

func TestDrainWithLoss(t *testing.T) {
	sc := thinLine
	sc.line.Loss = 0.02
	sc.on(t, "quic", func(t *testing.T, r *lineRig) {
		var took []time.Duration
		share := r.share(sc.line.Rate, func() { took = r.atHub.requests("shop.cmd.open", 100) })
		t.Logf("median %v, 95 of 100 within %v; bulk has %.1f %% of the line", took[49], took[94], share)
		if took[49] > time.Second || share < 65 {
			t.Error("want the median within 1 s, and 65 %")
		}
	})
}

// On a fast line a whole window arrives between two reports, so only the timer can send the next.
func TestBulkOnAFastLine(t *testing.T) {
	sc := scenario{rtt: time.Millisecond, backlog: 1 << 20}
	sc.on(t, "quic tcp", func(t *testing.T, r *lineRig) {
		if got, want := r.stored(0), sc.backlog/messageSize*messageSize; got != want {
			t.Errorf("the hub has %d of %d bytes after half a second", got, want)
		}
	})
}

func TestLongLine(t *testing.T) {
	if !*longLine {
		t.Skip("needs -longline")
	}
	sc := scenario{line: simnet.Line{Rate: 10_000 * kbit, Queue: 600 * time.Millisecond}, rtt: 600 * time.Millisecond, backlog: 60 << 20}
	for _, sc.onlyExports = range []bool{false, true} {
		sc.on(t, "quic tcp", func(t *testing.T, r *lineRig) {
			var shares []float64
			for range 8 {
				shares = append(shares, r.share(sc.line.Rate, func() { time.Sleep(5 * time.Second) }))
			}
			t.Logf("only exports: %v; percent of the line in each 5 s: %.0f", sc.onlyExports, shares)
			if slices.Min(shares[2:]) < 80 {
				t.Error("want 80 % after 10 s")
			}
		})
	}
}

func TestExportsLeaveByPriority(t *testing.T) {
	sc := thinLine
	sc.backlog, sc.onlyExports, sc.priorities = 100_000, true, []plan.Priority{plan.Low, plan.Normal, plan.High}
	sc.on(t, "quic tcp", func(t *testing.T, r *lineRig) {
		for done := 2; done >= 0; done-- {
			r.targets.WaitCount(t, fmt.Sprint("PLANTS", done), sc.backlog/messageSize)
			for i := range done {
				if got := r.stored(i); got > sc.backlog/10 {
					t.Errorf("export %d has sent %d bytes before export %d was done", i, got, done)
				}
			}
		}
	})
}

func TestRate(t *testing.T) {
	const rate = 64 * kbit
	sc := scenario{line: simnet.Line{Rate: 10_000 * kbit}, rtt: 100 * time.Millisecond, backlog: 2 << 20, limits: priority.Limits{Rate: rate}}
	sc.on(t, "quic tcp", func(t *testing.T, r *lineRig) {
		// minute checks the bytes on the wire in both directions. They may differ from the rate only
		// by the bucket's contents.
		minute := func(during func()) {
			up, down := r.hosts.WireBytes(r.near, "hub"), r.hosts.WireBytes("hub", r.near)
			during()
			up, down = r.hosts.WireBytes(r.near, "hub")-up, r.hosts.WireBytes("hub", r.near)-down
			t.Logf("%d bytes up and %d down in a minute, of %d", up, down, 60*rate)
			if max(up, down) > 60*rate+rate/4 || min(up, down) < 60*rate-rate/4 {
				t.Error("that is not the rate")
			}
		}
		var floods sync.WaitGroup
		defer floods.Wait()
		floods.Go(func() { r.atHub.flood("shop.cmd.x", 2*rate, 126*time.Second) })
		time.Sleep(5 * time.Second)
		minute(func() {
			if took := r.atEdge.requests("alarm.fire", 60); took[59] > sc.rtt+10*time.Millisecond {
				t.Errorf("an alarm took %v", took[59])
			}
		})
		minute(func() { // the exports pay for a large alarm
			began := time.Now()
			r.atEdge.flood("alarm.x", 100*rate, 100*time.Millisecond)
			if took := r.atEdge.requests("alarm.fire", 5); took[4] > 4*sc.rtt {
				t.Errorf("an alarm took %v after a large one", took[4])
			}
			time.Sleep(time.Minute - time.Since(began))
		})
	})
}

func TestStoppedUrgencies(t *testing.T) {
	sc := scenario{transport: "quic", line: simnet.Line{Rate: 1000 * kbit}, rtt: 40 * time.Millisecond, backlog: 100_000, priorities: []plan.Priority{plan.Normal, plan.High}}
	sc.limits.Stopped = priority.SetOf(transport.UrgencyBulk, transport.UrgencyBulkLow)
	sc.run(t, func(t *testing.T, r *lineRig) {
		r.targets.WaitCount(t, "PLANTS1", sc.backlog/messageSize)
		r.setLimits(priority.Limits{Stopped: sc.limits.Stopped | priority.SetOf(transport.UrgencyLive)})
		settle()
		r.atEdge.expect("alarm.fire", "hub shop.alarm.fire")
		if _, err := r.atHub.Request("shop.cmd.open", nil, time.Second); !errors.Is(err, nats.ErrTimeout) {
			t.Errorf("a stopped request: %v", err)
		}

		before := r.hosts.WireBytes("edge", "hub")
		time.Sleep(10 * time.Minute)
		if sent := r.hosts.WireBytes("edge", "hub") - before; sent > 3000 || r.stored(0) > 0 {
			t.Errorf("the stopped link has sent %d bytes in ten minutes, and the hub has %d of the export", sent, r.stored(0))
		}

		r.setLimits(priority.Limits{})
		r.targets.WaitCount(t, "PLANTS0", sc.backlog/messageSize)
		r.atHub.expect("shop.cmd.open", "edge cmd.open")
	})
}
