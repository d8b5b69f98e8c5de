package leafnode

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/nats/broker"
)

// slowLine takes 10 ms for each write.
type slowLine struct{ net.Conn }

func (l slowLine) Write(p []byte) (int, error) {
	time.Sleep(10 * time.Millisecond)
	return l.Conn.Write(p)
}

func TestOrderlyEndDeliversTheQueue(t *testing.T) {
	for _, end := range []func(*node){(*node).Close, func(n *node) { must(n.t, n.Reload(Options{})) }} {
		synctest.Test(t, func(t *testing.T) {
			hub := newHub(t)
			got, r := hub.listen("a", ""), hub.remote("")
			r.Dial = func(context.Context, *url.URL) (net.Conn, error) { return slowLine{hub.dial()}, nil }
			edge := newNode(t, broker.Options{}, Options{Remotes: []Remote{r}})
			time.Sleep(time.Second)
			for range 1000 {
				edge.publish("a", "", strings.Repeat("x", 1000))
			}
			end(edge)
			same(t, []any{len(got()), edge.Stats().Dropped.Total()}, "[1000 0]")
		})
	}
}

func TestStopCountsWhatItRefuses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hub, began := newHub(t), time.Now()
		hub.join("silent", "").say("LS+ a")
		time.AfterFunc(time.Second, func() { hub.publish("a", "", "late") })
		hub.Close()
		same(t, []any{time.Since(began), hub.Stats().Dropped, hub.LostFor() != ""}, []any{drainTime, Drops{causeClosed: 1}, true})
	})
}

func TestReloadEndsConnectionsThatNoLongerFit(t *testing.T) {
	for name, o := range map[string]Options{
		"stays":       {Listener: &Listener{MinVersion: "2.11.0"}},
		"isolate":     {Listener: &Listener{}, Isolate: true},
		"min_version": {Listener: &Listener{MinVersion: "2.13.0"}},
		"tls":         {Listener: &Listener{TLS: new(tls.Config)}},
	} {
		synctest.Test(t, func(t *testing.T) {
			hub := newHub(t)
			p := hub.join("a", `,"version":"2.12.0"`)
			must(t, hub.Reload(o))
			same(t, []any{name, slices.Contains(p.lines(), "EOF")}, []any{name, name != "stays"})
		})
	}
}

func TestChangesOfTrust(t *testing.T) {
	public, private, err := ed25519.GenerateKey(nil)
	must(t, err)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(nil, template, template, public, private)
	must(t, err)
	cert, err := x509.ParseCertificate(der)
	must(t, err)
	ours, other := x509.NewCertPool(), x509.NewCertPool()
	ours.AddCert(cert)
	verifies := func(have []*x509.Certificate, pool *x509.CertPool) bool {
		return satisfies(&tls.ConnectionState{PeerCertificates: have}, &tls.Config{ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: pool}, time.Now())
	}
	chain := []*x509.Certificate{cert}
	same(t, []bool{verifies(chain, ours), verifies(chain, other), verifies(nil, ours)}, "[true false false]")

	keeps := (&Remote{TLS: &tls.Config{RootCAs: ours}}).sameConnection
	same(t, []bool{
		keeps(&Remote{TLS: &tls.Config{RootCAs: ours.Clone()}}), keeps(&Remote{TLS: &tls.Config{RootCAs: other}}),
		keeps(&Remote{}), keeps(&Remote{TLS: &tls.Config{RootCAs: ours}, Proxy: "http://proxy.test"}),
	}, "[true false false false]")
}

func TestInterestInAcksEndsWithItsConsumer(t *testing.T) {
	for _, gateways := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			hub := newNode(t, broker.Options{}, Options{
				Listener: &Listener{}, Gateways: gateways,
				Unacknowledged: func(context.Context, string) []string { return []string{"S.C0"} },
			})
			p, pub := hub.join("a", ""), hub.acc.NewPublisher()
			p.say("LS+ out")
			for i := range 300 {
				pub.Deliver("out", "a", fmt.Appendf(nil, "$JS.ACK.S.C%d.1.2.3.4.5", i), nil, nil)
				pub.Flush()
				time.Sleep(100 * time.Millisecond)
			}
			told := fmt.Sprint(p.lines())
			left := strings.Count(told, "LS+ $JS.ACK.S.") - strings.Count(told, "LS- $JS.ACK.S.")
			if gateways && left != 300 || !gateways && left > 2*pruneAfter || strings.Contains(told, "LS- $JS.ACK.S.C0.") {
				t.Errorf("with gateways %v, the peer keeps %d subscriptions: %.500s", gateways, left, told)
			}
		})
	}
}

func TestAckReachesEachServerOfALeafCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ack, fields = "$JS.ACK.S.C.1.2.3.4.5", `,"cluster":"L","domain":"l"`
		hub := newHub(t)
		inbox := hub.listen("in", "")
		former, next, other := hub.join("a", fields), hub.join("b", fields), hub.join("c", `,"cluster":"M","domain":"m"`)
		former.say("LMSG in "+ack+"@a 0", "")
		must(t, former.conn.Close())
		hub.publish(strings.Fields(inbox()[0])[1], "", "")
		same(t, []any{next.messages(), other.messages()}, "[[LMSG "+ack+" 0] []]")
	})
}

func TestNamesakesAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hub := newHub(t)
		for _, id := range []string{"N1", "N1", "N1", "N2", "N3"} { // reconnects and restarts
			hub.join("shop", `,"server_id":"`+id+`"`)
		}
		same(t, hub.Namesakes(), "")
		hub.join("shop", `,"server_id":"N2"`)
		same(t, hub.Namesakes(), "shop")
	})
}

func TestEdgeNamesAClusterToAClusterOfNATSServers(t *testing.T) {
	for fields, want := range map[string]bool{"": false, `,"cluster":"k"`: true, `,"cluster":"k","petiole_origins":true`: false} {
		synctest.Test(t, func(t *testing.T) {
			p, r := new(peer), newHub(t).remote("")
			r.Dial = func(context.Context, *url.URL) (ours net.Conn, _ error) {
				ours, p.conn = net.Pipe()
				go func() { _, _ = io.Copy(p, p.conn) }()
				return ours, nil
			}
			newNode(t, broker.Options{}, Options{Remotes: []Remote{r}})
			p.say(`INFO {"client_id":1,"info_on_connect":true` + fields + "}")
			same(t, strings.Contains(p.lines()[0], `"cluster":"edge-`), want)
		})
	}
}
