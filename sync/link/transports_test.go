package link

import (
	"bufio"
	"context"
	"crypto/tls"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/base/httpproxy"
	"petiole/internal/fleet"
	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/linktest"
	"petiole/internal/testkit/simnet"
	"petiole/internal/testkit/testwait"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/transport"
	"petiole/sync/transport/quic"
	"petiole/sync/transport/tcp"
)

var replayed = flag.Int("replay", 2000, "messages of each replay in TestCarriersComeAndGo; the long form is 200000")

// site is an edge's network with a firewall, and a hub beyond it. Both transports are the real ones,
// and the timing is the default.
type site struct {
	*rig
	t    *testing.T
	line *simnet.Network

	dropUDP, dropKnocks, refuseTCP atomic.Bool
	udpLimit                       atomic.Int32       // if not 0, a socket passes only so many packets
	bytes                          atomic.Int64       // the edge's traffic with headers
	tunnels                        atomic.Int32       // requests to the proxy
	forgets                        atomic.Int64       // if not 0, a UDP socket that was idle for so long gets another port
	closes                         atomic.Int64       // if not 0, a UDP socket that has sent nothing for so long receives nothing
	mtu                            atomic.Int32       // if not 0, larger UDP payloads are dropped in both directions
	options                        func(*EdgeOptions) // adjusts the edges; may be nil
}

func simulateSite(t *testing.T, rtt time.Duration, test func(*site)) {
	synctest.Test(t, func(t *testing.T) {
		s := &site{rig: newRigWithoutHub(t), t: t, line: simnet.New()}
		s.line.SetDelay(rtt / 2)
		s.runHub(nil)
		test(s)
	})
}

func (s *site) runHub(mod func(*HubOptions)) {
	if s.hub != nil {
		s.hub.Close()
	}
	host := s.line.Host("hub")
	s.start(s.t, s.newHub(s.t, func(o *HubOptions) {
		o.Transport, o.TCP = &quic.Transport{Network: host}, &tcp.Transport{Network: host}
		if o.Config.Listen, o.Config.Timing = net.JoinHostPort(host.IP().String(), "7423"), (Timing{}); mod != nil {
			mod(o)
		}
	}))
}

func (s *site) runEdge(mod func(*EdgeConfig)) *Edge {
	host := s.line.Host("edge")
	return s.edge(s.t, s.url(), func(o *EdgeOptions) {
		o.Transport = &quic.Transport{Network: &simnet.Override{UDP: func(network string, addr *net.UDPAddr) (net.PacketConn, error) {
			sock, err := host.ListenPacket(network, addr.String())
			if after := time.Duration(s.forgets.Load()); after > 0 && err == nil {
				simnet.Forget(sock, after)
			}
			return &filtered{PacketConn: sock, s: s}, err
		}}}
		o.TCP = &tcp.Transport{Count: func(sent, received int) { s.bytes.Add(int64(sent + received)) }, Network: &simnet.Override{TCP: func(ctx context.Context, addr string) (net.Conn, error) {
			if s.refuseTCP.Load() {
				return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
			}
			return host.Dial(ctx, addr)
		}}}
		o.Traffic = func() (sent, received int64) { return s.bytes.Load(), 0 }
		if o.Config.Timing = (Timing{}); mod != nil {
			mod(&o.Config)
		}
		if s.options != nil {
			s.options(o)
		}
	})
}

// filtered is a UDP socket behind the site's firewall.
type filtered struct {
	net.PacketConn
	s     *site
	sent  atomic.Int32
	wrote atomic.Int64 // when, in Unix nanoseconds
}

func (f *filtered) WriteTo(p []byte, to net.Addr) (int, error) {
	f.s.bytes.Add(int64(len(p) + 28))
	f.wrote.Store(time.Now().UnixNano())
	n, limit := f.sent.Add(1), f.s.udpLimit.Load()
	if knock := len(p) == 43 && n <= quickKnocks; f.s.dropUDP.Load() || knock && f.s.dropKnocks.Load() || limit > 0 && n > limit || f.s.exceedsMTU(len(p)) {
		return len(p), nil
	}
	return f.PacketConn.WriteTo(p, to)
}

func (f *filtered) ReadFrom(p []byte) (int, net.Addr, error) {
	for {
		n, from, err := f.PacketConn.ReadFrom(p)
		if err != nil {
			return n, from, err
		}
		if closes := f.s.closes.Load(); !f.s.exceedsMTU(n) && (closes == 0 || time.Now().UnixNano()-f.wrote.Load() < closes) {
			f.s.bytes.Add(int64(n + 28))
			return n, from, nil
		}
	}
}

func (s *site) exceedsMTU(n int) bool {
	mtu := int(s.mtu.Load())
	return mtu > 0 && n > mtu
}

// setRefuseTCP refuses new connections and resets the open ones, or permits TCP again.
func (s *site) setRefuseTCP(on bool) {
	if s.refuseTCP.Store(on); on {
		s.line.Reset("edge", "hub")
	}
}

// await waits until the status satisfies ok, and returns how long that took.
func (s *site) await(e *Edge, what string, ok func(EdgeStatus) bool) time.Duration {
	s.t.Helper()
	began := time.Now()
	for ; !ok(e.Status()); time.Sleep(50 * time.Millisecond) {
		if time.Since(began) > 5*testwait.Patience {
			s.t.Fatalf("%s: never; the status is %+v", what, e.Status())
		}
	}
	return time.Since(began)
}

func (s *site) awaitTransport(e *Edge, name string) time.Duration {
	s.t.Helper()
	return s.await(e, "carrier "+name, func(st EdgeStatus) bool { return st.Transport == name })
}

func (s *site) awaitError(e *Edge, text string) {
	s.t.Helper()
	s.await(e, text, func(st EdgeStatus) bool { return strings.Contains(st.LastError, text) })
}

// serve calls handle for each connection to an address of a host.
func (s *site) serve(host, addr string, handle func(net.Conn)) {
	ln, err := s.line.Host(host).Listen(addr)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { ln.Close() })
	go func() {
		for sock, err := ln.Accept(); err == nil; sock, err = ln.Accept() {
			go func() {
				defer sock.Close()
				handle(sock)
			}()
		}
	}()
}

// webServer returns a handler that answers TLS with a certificate that is not the hub's.
func (s *site) webServer() func(net.Conn) {
	certs, err := auth.LoadCertificates(&auth.ServerTLS{Dir: s.t.TempDir()}, false, slog.New(slog.DiscardHandler))
	if err != nil {
		s.t.Fatal(err)
	}
	conf := certs.Config()
	conf.NextProtos = nil
	return func(sock net.Conn) { tls.Server(sock, conf).Handshake() }
}

// runProxy starts a proxy that permits the login u:p and port 443. It is the edge's only way out.
// With inspect it answers TLS itself.
func (s *site) runProxy(inspect bool) { s.serveProxy(s.httpProxy(inspect)) }

func (s *site) serveProxy(handle func(net.Conn)) {
	s.line.Partition([]string{"edge"}, []string{"hub"})
	s.line.Slow("proxy", "hub", 100*time.Millisecond)
	s.serve("proxy", ":3128", handle)
}

// relay copies both ways until the sockets end.
func relay(a, b net.Conn) {
	var wg sync.WaitGroup
	for _, pair := range [][2]net.Conn{{a, b}, {b, a}} {
		wg.Go(func() {
			io.Copy(pair[0], pair[1])
			pair[0].Close()
		})
	}
	wg.Wait()
}

func (s *site) httpProxy(inspect bool) func(net.Conn) {
	web := s.webServer()
	return func(sock net.Conn) {
		r, err := http.ReadRequest(bufio.NewReader(sock))
		if err != nil {
			return
		}
		s.tunnels.Add(1)
		answer := func(code int) { fmt.Fprintf(sock, "HTTP/1.1 %d X\r\n\r\n", code) }
		if r.Header.Get("Proxy-Authorization") != "Basic dTpw" {
			answer(http.StatusProxyAuthRequired)
		} else if !strings.HasSuffix(r.Host, ":443") {
			answer(http.StatusForbidden)
		} else if inspect {
			answer(http.StatusOK)
			web(sock)
		} else if far, err := s.line.Host("proxy").Dial(s.t.Context(), r.Host); err != nil {
			answer(http.StatusServiceUnavailable)
		} else {
			answer(http.StatusOK)
			relay(far, sock)
		}
	}
}

func through(url string) func(*EdgeConfig) {
	return func(c *EdgeConfig) { c.Proxy, _ = httpproxy.Parse(url) }
}

func alsoAt443(o *HubOptions) { o.Config.ListenTCP = []string{":443"} }

// UDP is dropped, TCP is refused, and both come back, in every order during one replay each.
func TestCarriersComeAndGo(t *testing.T) {
	orders := []string{"UTut", "UTtu", "TUut", "TUtu", "UuTt", "TtUu"} // a capital letter blocks
	if testing.Short() || !effort.Full() {
		orders = orders[:2]
	}
	for _, order := range orders {
		t.Run(order, func(t *testing.T) {
			simulateSite(t, 40*time.Millisecond, func(s *site) {
				// A slow hub lets the replay last for about three simulated minutes, whatever its size.
				n := *replayed
				size := max(100, 2<<20/n)
				s.targets.Delay = 3 * time.Minute / time.Duration(n*size/frame.MaxPayload)
				s.stream.AddN(n, size)
				e := s.runEdge(func(c *EdgeConfig) { c.Window = frame.MaxPayload })
				s.targets.WaitCount(s.t, "PLANT", 1)
				for _, step := range order {
					if s.targets.Count("PLANT") == n {
						s.t.Fatalf("the replay has ended before %c", step)
					}
					if step == 'U' || step == 'u' {
						s.dropUDP.Store(step == 'U')
					} else {
						s.setRefuseTCP(step == 'T')
					}
					switch udp, tcp := !s.dropUDP.Load(), !s.refuseTCP.Load(); {
					case udp:
						s.awaitTransport(e, transport.QUIC)
					case tcp:
						s.awaitTransport(e, transport.TCP)
					default:
						s.awaitError(e, "TCP port 7423: connection refused")
						continue
					}
					s.targets.WaitCount(s.t, "PLANT", min(s.targets.Count("PLANT")+1, n))
				}
				s.await(e, "the end of the replay", func(st EdgeStatus) bool { return st.Exports[0].Through == uint64(n) })
				linktest.InOrder(s.t, s.targets.Seqs("PLANT"), 1, uint64(n))
			})
		})
	}
}

// Without UDP the first message arrives within 2 s, and both ends say why the link uses TCP. An idle
// month takes less than 25 MB. The link returns to QUIC without an error.
func TestWithoutUDP(t *testing.T) {
	simulateSite(t, 300*time.Millisecond, func(s *site) {
		s.dropUDP.Store(true)
		s.stream.AddN(1, 100)
		began, e := time.Now(), s.runEdge(nil)
		if s.targets.WaitCount(s.t, "PLANT", 1); time.Since(began) > 2*time.Second {
			s.t.Errorf("the first message took %v", time.Since(began))
		}
		time.Sleep(time.Minute)
		const why = "TCP port 7423, because QUIC to UDP port 7423 got no answer"
		if st, f := e.Status(), s.hub.Fleet(time.Now())[0]; st.TransportReason != why || f.TransportReason != why || f.Transport != transport.TCP {
			s.t.Errorf("the edge says %q, the hub %q and %q", st.TransportReason, f.Transport, f.TransportReason)
		}
		const sample = 20 * time.Minute
		s.bytes.Store(0)
		time.Sleep(sample)
		if mb := s.bytes.Load() * int64(30*24*time.Hour/sample) / 1e6; mb > 25 || mb == 0 {
			s.t.Errorf("an idle month takes %d MB", mb)
		}
		s.dropUDP.Store(false)
		if took, st := s.awaitTransport(e, transport.QUIC), e.Status(); took > time.Minute || st.Connects != 2 || st.LastError != "" {
			s.t.Errorf("back after %v, with %d connections and error %q", took, st.Connects, st.LastError)
		}
	})
}

// After an outage of 45 s on a line with 300 ms, the first message arrives within 2 s.
func TestReturn(t *testing.T) {
	for name, prepare := range map[string]func(*site){
		"QUIC":      func(*site) {},
		"no knocks": func(s *site) { s.dropKnocks.Store(true) },
		"TCP":       func(s *site) { s.dropUDP.Store(true) },
	} {
		t.Run(name, func(t *testing.T) {
			simulateSite(t, 300*time.Millisecond, func(s *site) {
				prepare(s)
				e := s.runEdge(nil)
				var took []time.Duration
				for i := range 3 {
					time.Sleep(10 * time.Second)
					was := e.Status().Transport
					s.line.Partition([]string{"edge"}, []string{"hub"})
					s.stream.AddN(1, 100)
					time.Sleep(45*time.Second + time.Duration(i)*370*time.Millisecond)
					s.line.Reset("hub", "edge") // or the old TCP connection would deliver the message
					s.line.Heal()
					began := time.Now()
					s.targets.WaitCount(s.t, "PLANT", i+1)
					if took = append(took, time.Since(began)); e.Status().Transport != was {
						s.t.Errorf("%q after %q", e.Status().Transport, was)
					}
				}
				if slices.Max(took) > 2*time.Second {
					s.t.Errorf("the first messages took %v", took)
				}
			})
		})
	}
}

// Where QUIC's handshake passes and its later packets do not, the edge changes to TCP and stays.
func TestQUICBreaks(t *testing.T) {
	simulateSite(t, 40*time.Millisecond, func(s *site) {
		s.udpLimit.Store(8)
		s.stream.AddN(1000, 100)
		e := s.runEdge(func(c *EdgeConfig) { c.NoCompression = true }) // or the backlog fits into those packets
		s.awaitTransport(e, transport.TCP)
		s.targets.WaitCount(s.t, "PLANT", 1000)
		before := e.Status()
		if time.Sleep(5 * time.Minute); e.Status().Connects != before.Connects || !strings.Contains(before.TransportReason, "fall silent") {
			s.t.Errorf("%+v, then %+v", before, e.Status())
		}
		s.hub.Close()
		time.Sleep(4 * time.Second)
		s.runHub(nil)
		s.stream.AddN(1000, 100)
		if s.targets.WaitCount(s.t, "PLANT", 2000); e.Status().Connects != before.Connects+1 || e.Status().Transport != transport.TCP {
			s.t.Errorf("after the hub's restart: %+v", e.Status())
		}
	})
}

// TCP connections that stall after their handshake make the edge try small packets. Both ends name the
// cause, and call it an obstacle if that does not help.
func TestTCPBreaks(t *testing.T) {
	if !tcp.CanBeSmall() {
		t.Skip("this system has no small packets")
	}
	simulateSite(t, 40*time.Millisecond, func(s *site) {
		e := s.runEdge(func(c *EdgeConfig) { c.Transport = transport.TCP })
		check := func(when string, small bool, obstacle string) {
			time.Sleep(time.Second)
			st, f := e.Status(), s.hub.Fleet(time.Now())[0]
			if e.tcp.Small.Load() != small || strings.Contains(st.TransportReason, "MTU") != small || st.Obstacle != obstacle {
				s.t.Errorf("%s: %+v", when, st)
			}
			if f.TransportReason != st.TransportReason || f.Obstacle != obstacle {
				s.t.Errorf("%s the hub says %q and %q", when, f.TransportReason, f.Obstacle)
			}
		}
		for i, obstacle := range []string{"", "", stallingTCP} {
			s.awaitTransport(e, transport.TCP)
			s.line.Partition([]string{"edge"}, []string{"hub"})
			s.stream.AddN(1, 100)
			s.awaitTransport(e, "")
			s.line.Heal()
			s.awaitTransport(e, transport.TCP)
			check(fmt.Sprint("after stall ", i+1), i > 0, obstacle)
		}
		time.Sleep(time.Minute)
		check("when the link has lasted", true, "")
	})
}

// A hub that crashes, and is back just when the edge gives up, looks like a path that breaks QUIC. So do
// short outages. Neither may slow down the later returns where only UDP passes.
func TestSilenceThatIsNoBreak(t *testing.T) {
	for _, restarts := range []bool{true, false} {
		simulateSite(t, 40*time.Millisecond, func(s *site) {
			s.refuseTCP.Store(true)
			e := s.runEdge(nil)
			interrupt := func(id int) time.Duration {
				s.awaitTransport(e, transport.QUIC)
				s.line.Partition([]string{"edge"}, []string{"hub"})
				s.stream.AddN(1, 100)
				if restarts {
					s.runHub(func(o *HubOptions) { o.Config.ID = fmt.Sprint("RUN", id) })
				}
				s.awaitTransport(e, "")
				s.line.Heal()
				return s.awaitTransport(e, transport.QUIC)
			}
			for id := range 3 {
				if took := interrupt(id); restarts && took > 1500*time.Millisecond {
					s.t.Errorf("back %v after restart %d", took, id)
				}
			}
			time.Sleep(2 * time.Minute)
			if took := interrupt(3); took > 1500*time.Millisecond {
				s.t.Errorf("back after %v, although QUIC has worked for minutes", took)
			}
		})
	}
}

// Over TCP too, an edge whose node falls silent goes on at another one before its link times out.
func TestFailoverOverTCP(t *testing.T) {
	simulateSite(t, 40*time.Millisecond, func(s *site) {
		s.runHub(func(o *HubOptions) { o.Config.Clustered = true })
		first, host := s.hub, s.line.Host("second")
		s.start(s.t, s.newHub(s.t, func(o *HubOptions) {
			o.Transport, o.TCP = &quic.Transport{Network: host}, &tcp.Transport{Network: host}
			o.Config.Listen, o.Config.Timing, o.Config.Clustered = net.JoinHostPort(host.IP().String(), "7423"), Timing{}, true
		}))
		second := s.url()
		s.hub = first
		first.SetNodes([]string{s.url(), second})
		s.dropUDP.Store(true)
		e := s.runEdge(nil)
		s.await(e, "the other node's URL", func(st EdgeStatus) bool { return len(st.LearnedURLs) == 1 })
		s.line.Partition([]string{"edge"}, []string{"hub"})
		s.stream.AddN(1, 100)
		began := time.Now()
		if s.targets.WaitCount(s.t, "PLANT", 1); time.Since(began) > DefaultIdle/2 || e.Status().URL != second {
			s.t.Errorf("at %s after %v", e.Status().URL, time.Since(began))
		}
	})
}

// A hub that has only QUIC, as earlier releases, may share its TCP ports with a web server. That is
// no refusal, and does not delay QUIC.
func TestOtherServerOnTCP(t *testing.T) {
	simulateSite(t, 40*time.Millisecond, func(s *site) {
		s.runHub(func(o *HubOptions) { o.TCP = nil })
		s.serve("hub", ":443", s.webServer())
		s.serve("hub", ":7423", func(sock net.Conn) { io.WriteString(sock, "INFO {}\r\n") })
		s.dropUDP.Store(true)
		e := s.runEdge(nil)
		s.awaitError(e, "TCP port 443: the answer is not from a petiole hub")
		time.Sleep(20 * time.Second)
		refused := e.Status().Refused
		s.dropUDP.Store(false)
		if took := s.awaitTransport(e, transport.QUIC); took > time.Second || refused {
			s.t.Errorf("QUIC after %v; refused: %v", took, refused)
		}
	})
}

// The hub's refusal over TCP stays in the status, although QUIC keeps timing out.
func TestRefusalOverTCP(t *testing.T) {
	for want, mod := range map[string]func(*EdgeConfig){
		"(auth)":         func(c *EdgeConfig) { c.Auth.Password = "wrong" },
		"is not trusted": func(c *EdgeConfig) { c.TLS.Pinned = "sha256:" + strings.Repeat("0", 64) },
	} {
		simulateSite(t, 40*time.Millisecond, func(s *site) {
			s.dropUDP.Store(true)
			e := s.runEdge(mod)
			s.awaitError(e, want)
			for range 40 {
				if time.Sleep(time.Second); !strings.Contains(e.Status().LastError, want) {
					s.t.Fatalf("the status says %q", e.Status().LastError)
				}
			}
		})
	}
}

func TestProxy(t *testing.T) {
	for _, c := range []struct {
		proxy, want string
		hub         func(*HubOptions)
		inspect     bool
	}{
		{"u:p@proxy:3128", "", alsoAt443, false},
		{"u:hidden@proxy:3128", "refuses the login (407)", alsoAt443, false},
		{"u:p@proxy:3128", "forbids connections to 198.18.0.1:7423 (403)", nil, false},
		{"u:p@proxy:3128", "a proxy that inspects TLS cannot carry the link", alsoAt443, true},
		{"u:p@proxy:1", "cannot reach proxy proxy:1 (connection refused)", alsoAt443, false},
	} {
		simulateSite(t, 2*time.Millisecond, func(s *site) {
			s.runHub(c.hub)
			s.runProxy(c.inspect)
			s.stream.AddN(100, 100)
			e := s.runEdge(through(c.proxy))
			time.Sleep(30 * time.Second)
			st := e.Status()
			if c.want == "" && (s.targets.Count("PLANT") != 100 || st.RTT < 100*time.Millisecond || !strings.HasPrefix(st.TransportReason, "TCP port 443 through proxy proxy:3128") || st.LastError != "") {
				s.t.Errorf("with the right login: %+v", st)
			}
			if !strings.Contains(st.LastError, c.want) || strings.Contains(st.LastError, "hidden") || st.Refused {
				s.t.Errorf("the status says %q, want %q", st.LastError, c.want)
			}
			r := fleet.Report{Time: time.Now(), Here: "edge", Edges: []fleet.Edge{e.Fleet()}}
			r.Judge()
			if advice := r.Edges[0].Advice; strings.Contains(c.want, "407") && !strings.Contains(advice, c.want) {
				s.t.Errorf("the advice is %q, want %q", advice, c.want)
			}
			if n := s.tunnels.Load(); n > 6 && c.hub != nil {
				s.t.Errorf("%q: %d requests to the proxy", c.want, n)
			}
		})
	}
}

// A wrong login pauses the proxy for all URLs and ports.
func TestProxyLoginIsNotRepeated(t *testing.T) {
	simulateSite(t, 2*time.Millisecond, func(s *site) {
		s.runProxy(false)
		s.runEdge(func(c *EdgeConfig) {
			through("u:expired@proxy:3128")(c)
			c.URLs = append(c.URLs, "quic://198.18.9.1", "quic://198.18.9.2")
		})
		for _, want := range []int32{1, 2, 2, 3} { // pauses of 5 and 10 s
			if time.Sleep(4500 * time.Millisecond); s.tunnels.Load() != want {
				s.t.Fatalf("%d logins, want %d", s.tunnels.Load(), want)
			}
		}
	})
}

// A proxy that needs seconds to refuse a login gets no second one meanwhile.
func TestProxyRefusesSlowly(t *testing.T) {
	simulateSite(t, 2*time.Millisecond, func(s *site) {
		var open atomic.Int32
		s.serve("proxy", ":3128", func(sock net.Conn) {
			if s.tunnels.Add(1); open.Add(1) > 1 {
				s.t.Error("two logins at a time")
			}
			time.Sleep(3 * time.Second)
			open.Add(-1)
			http.ReadRequest(bufio.NewReader(sock))
			io.WriteString(sock, "HTTP/1.1 407 No\r\n\r\n")
		})
		s.dropUDP.Store(true)
		s.runEdge(through("u:expired@proxy:3128"))
		if time.Sleep(30 * time.Second); s.tunnels.Load() != 3 {
			s.t.Errorf("%d logins, want 3", s.tunnels.Load())
		}
	})
}

// The hub leaves a TCP port to another of its listeners, and runs without one that is taken. Only a
// port that its operator has listed is required.
func TestTCPPorts(t *testing.T) {
	simulateSite(t, 0, func(s *site) {
		var log linktest.Log
		s.runHub(func(o *HubOptions) { o.Config.OtherPorts, o.Log = []int{7423}, log.Logger() })
		s.serve("hub", ":7423", func(net.Conn) {})
		s.runHub(func(o *HubOptions) { o.Log = log.Logger() })
		if s.hub.Status().TCPError == "" {
			s.t.Error("the hub hides that another program has the port")
		}
		if log.Count("edges cannot connect over TCP") != 2 || len(s.hub.Status().TCP) > 0 {
			s.t.Errorf("the log says\n%s", log.All())
		}
		s.runHub(func(o *HubOptions) { o.Config.ListenTCP, o.Log = []string{":443"}, log.Logger() })
		if log.Count("only at the addresses in edges { tcp }") != 1 {
			s.t.Errorf("with port 443 the log says\n%s", log.All())
		}
		host := s.line.Host("hub")
		err := s.newHub(s.t, func(o *HubOptions) { o.TCP, o.Config.ListenTCP = &tcp.Transport{Network: host}, []string{":7423"} }).Start()
		if err == nil {
			s.t.Error("a listed port is taken, and the hub starts")
		}
	})
}

// Rounds become rarer and cheaper as an outage lasts.
func TestRounds(t *testing.T) {
	e := idleEdge(t, nil)
	to := e.targets[0]
	to.dialedAt = time.Now().Add(time.Hour)
	for down, want := range map[time.Duration]round{
		0:                {length: time.Second, quic: true, dial: true, knocks: 4, connects: 4, wary: true},
		time.Minute:      {length: time.Second, quic: true, knocks: 4, connects: 4, wary: true},
		10 * time.Minute: {length: time.Second, quic: true, knocks: 1, connects: 1, wary: true},
	} {
		if got := e.nextRound(to, 1, down); got != want {
			t.Errorf("after %v: %+v, want %+v", down, got, want)
		}
	}
	if to.dialedAt = time.Now().Add(-30 * time.Second); !e.nextRound(to, 1, 10*time.Minute).dial {
		t.Error("no dial after 30 s")
	}
}
