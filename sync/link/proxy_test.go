package link

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"flag"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"petiole/internal/base/httpproxy"
	"petiole/internal/testkit/effort"
)

var hours = flag.Int("hours", 8, "simulated hours of each test that counts a month's bytes; the long form is 72")

func simulated() time.Duration { return time.Duration(*hours) * time.Hour }

// socksProxy is httpProxy for SOCKS5, without a login.
func (s *site) socksProxy(sock net.Conn) {
	var greeting [3]byte
	var request [10]byte // for an IPv4 address
	io.ReadFull(sock, greeting[:])
	io.WriteString(sock, "\x05\x00")
	if _, err := io.ReadFull(sock, request[:]); err != nil {
		return
	}
	answer := func(code byte) { sock.Write([]byte{5, code, 0, 1, 0, 0, 0, 0, 0, 0}) }
	if port := binary.BigEndian.Uint16(request[8:]); port != 443 {
		answer(2)
	} else if far, err := s.line.Host("proxy").Dial(s.t.Context(), fmt.Sprint(net.IP(request[4:8]), ":", port)); err != nil {
		answer(5)
	} else {
		answer(0)
		relay(far, sock)
	}
}

// httpsProxy is httpProxy with TLS, and makes p trust it. Its certificate is as large as a public chain.
func (s *site) httpsProxy(p *httpproxy.Proxy, resumes bool) func(net.Conn) {
	public, key, _ := ed25519.GenerateKey(rand.Reader)
	template := &x509.Certificate{DNSNames: []string{"proxy"}, NotAfter: time.Now().AddDate(1, 0, 0), OCSPServer: []string{strings.Repeat("x", 4000)}}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
	if err != nil {
		s.t.Fatal(err)
	}
	cert, _ := x509.ParseCertificate(der)
	p.Roots = x509.NewCertPool()
	p.Roots.AddCert(cert)
	conf := &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}, SessionTicketsDisabled: !resumes}
	handle := s.httpProxy(false)
	return func(sock net.Conn) { handle(tls.Server(sock, conf)) }
}

// After its first hour, an outage or a revocation costs at most 25 MB a month through any proxy.
func TestCostThroughAProxy(t *testing.T) {
	effort.Long(t)
	for _, kind := range []string{"http", "socks5", "https", "https without resumption"} {
		for _, fault := range []string{"outage", "revocation"} {
			t.Run(kind+"/"+fault, func(t *testing.T) {
				simulateSite(t, 2*time.Millisecond, func(s *site) {
					s.usedUp() // a real first hour would take seconds
					s.runHub(alsoAt443)
					proxy, _ := httpproxy.Parse(strings.Fields(kind)[0] + "://u:p@proxy:3128")
					switch kind {
					case "http":
						s.runProxy(false)
					case "socks5":
						proxy, _ = httpproxy.Parse("socks5://proxy:3128")
						s.serveProxy(s.socksProxy)
					default:
						s.serveProxy(s.httpsProxy(proxy, kind == "https"))
					}
					e := s.runEdge(func(c *EdgeConfig) {
						c.Proxy, c.Timing.Idle = proxy, 5*time.Minute // fewer ticks
						c.URLs = append(c.URLs, "quic://198.18.9.1")
					})
					s.linkedWithin(e, 5*time.Second)
					s.hub.Close()
					if fault == "revocation" {
						s.runHub(func(o *HubOptions) { alsoAt443(o); revoke(o) })
					}
					back := 15 * time.Minute
					if time.Sleep(time.Hour); kind == "https without resumption" && fault == "revocation" {
						time.Sleep(5 * time.Hour) // each attempt costs more than the allowance, so the edge first uses up what it may owe
						back = 25 * time.Minute
					}
					mb := s.monthly(simulated())
					t.Logf("%.1f MB a month", mb)
					if mb > 25 || e.Status().Connected {
						t.Errorf("want at most 25 MB without a link: %+v", e.Status())
					}
					s.runHub(alsoAt443)
					s.linkedWithin(e, back)
				})
			})
		}
	}
}
