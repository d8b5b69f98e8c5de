package link

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"log/slog"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quic-go/quic-go"

	"petiole/sync/frame"
)

// idle returns an edge that has not been started.
func (r *rig) idle(t *testing.T, log *slog.Logger) *Edge {
	t.Helper()
	e, err := NewEdge(EdgeOptions{
		Config: EdgeConfig{URLs: []string{"quic://127.0.0.1:7423"}, TLS: ClientTLS{Pinned: r.hub.Fingerprint()}},
		Device: r.device, Sources: r.sources, States: r.states, Log: log,
	})
	if err != nil {
		t.Fatal(err)
	}
	return e
}

// Trouble is logged when it begins and once an hour, not for each new text.
func TestTroublesAreToldOnce(t *testing.T) {
	now := time.Now()
	told := 0
	tr := troubles{}
	for i := range 3 * 3600 {
		if tr.tell("away", now.Add(time.Duration(i)*time.Second)) {
			told++
		}
	}
	if told != 3 {
		t.Errorf("told %d times in three hours", told)
	}
	if !tr.tell("certificate", now) {
		t.Error("a new kind of trouble is not told")
	}

	r := newRig(t)
	var log lines
	e := r.idle(t, log.logger())
	for range 10 {
		e.attemptFailed(e.targets[0], now, &quic.HandshakeTimeoutError{})
		e.attemptFailed(e.targets[0], now, &net.DNSError{Err: "no such host", Name: "hub"})
	}
	if n := log.count("level=WARN"); n != 1 {
		t.Errorf("%d lines for one outage:\n%s", n, log.all())
	}
}

// An outage is one line when it begins and one when it ends.
func TestOutageInTheLog(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		addr := r.hub.Addr().String()
		var log lines
		r.hub.Close()
		e := r.edge(t, "quic://"+addr, func(o *EdgeOptions) {
			o.Log = log.logger()
			o.Config.Timing.Attempt = 200 * time.Millisecond
		})
		until(t, "a reason before an attempt has failed", func() bool { return e.Status().LastError != "" })
		until(t, "several failures", func() bool { return e.Status().Attempts > 10 })
		r.startHub(t, addr, nil)
		until(t, "the link is up", func() bool { return e.Status().Connected })
		synctest.Wait()
		if log.count("level=WARN") != 1 || log.count("link to hub is up") != 1 {
			t.Errorf("log of an outage:\n%s", log.all())
		}
	})
}

// Before the first attempt has failed the status says what is waited for.
func TestNoAnswerYet(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		addr := r.hub.Addr().String()
		_, port, _ := net.SplitHostPort(addr)
		r.hub.Close()
		e := r.edge(t, "quic://"+addr, func(o *EdgeOptions) { o.Config.Timing.Attempt = patience })
		until(t, "a reason", func() bool { return e.Status().LastError != "" })
		if got, want := e.Status().LastError, "no answer yet from quic://"+addr+"; is UDP port "+port+" open?"; got != want {
			t.Errorf("status says %q, want %q", got, want)
		}
	})
}

// What quic-go could not send is no refusal of the hub: the edge tries again at once.
func TestNetworkDown(t *testing.T) {
	r := newRig(t)
	e := r.idle(t, nil)
	tg := e.targets[0]
	for range 10 {
		e.attemptFailed(tg, time.Now(), &quic.TransportError{ErrorCode: quic.InternalError, ErrorMessage: "sendmsg: network is unreachable"})
	}
	if tg.backoff != 0 || tg.next.After(time.Now()) {
		t.Errorf("the next attempt waits %v, backing off by %v", time.Until(tg.next), tg.backoff)
	}
	if text := e.Status().LastError; !strings.Contains(text, "local network") || !strings.Contains(text, "network is unreachable") {
		t.Errorf("status says %q", text)
	}
	e.attemptFailed(tg, time.Now(), &quic.TransportError{Remote: true, ErrorCode: quic.InternalError})
	if tg.backoff == 0 {
		t.Error("no back-off after a refusal")
	}
}

// Refusals before a link was up do not keep an edge away after it.
func TestSuccessClearsBackoff(t *testing.T) {
	r := newRig(t)
	e := r.idle(t, nil)
	tg := e.targets[0]
	for range 5 {
		tg.refused(time.Now(), &e.conf.Timing, 0)
	}
	s := newSession(e, &dialed{t: tg})
	s.welcomed = true
	e.after(tg, s, &frame.Error{Code: frame.CodeShutdown, Text: "the hub is shutting down"})
	if tg.backoff != 0 || tg.next.After(time.Now()) {
		t.Errorf("the next attempt waits %v, backing off by %v", time.Until(tg.next), tg.backoff)
	}
}

// A certificate that is not valid yet, or no longer, is a matter of clocks.
func TestCertificateAndClock(t *testing.T) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name     string
		from, to time.Time
		want     []string
	}{
		{"not yet", time.Now().Add(24 * time.Hour), time.Now().Add(48 * time.Hour), []string{"set this machine's clock: it says 20", "valid from 20"}},
		{"no longer", time.Now().Add(-48 * time.Hour), time.Now().Add(-24 * time.Hour), []string{"renew the certificate", "valid until 20", "this machine's clock"}},
	} {
		tmpl := &x509.Certificate{SerialNumber: big.NewInt(1), NotBefore: c.from, NotAfter: c.to, DNSNames: []string{"hub"}, IsCA: true, BasicConstraintsValid: true}
		der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, key.Public(), key)
		if err != nil {
			t.Fatal(err)
		}
		cert, err := x509.ParseCertificate(der)
		if err != nil {
			t.Fatal(err)
		}
		file := filepath.Join(t.TempDir(), "ca.crt")
		if err := os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600); err != nil {
			t.Fatal(err)
		}
		conf, err := clientTLS(&ClientTLS{CAFile: file}, "quic://hub", "hub")
		if err != nil {
			t.Fatal(err)
		}
		err = conf.VerifyConnection(tls.ConnectionState{PeerCertificates: []*x509.Certificate{cert}})
		var ce *CertError
		if !errors.As(err, &ce) {
			t.Fatalf("%s: %v", c.name, err)
		}
		for _, w := range c.want {
			if !strings.Contains(ce.Remedy, w) {
				t.Errorf("%s: remedy %q does not say %q", c.name, ce.Remedy, w)
			}
		}
	}
}

// Small buffers are a line of the log, with the setting, and none on standard error.
func TestSmallBuffersAreLogged(t *testing.T) {
	sock, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer sock.Close()
	if _, _, ok := buffers(sock); !ok {
		return // this system does not tell
	}
	if err := errors.Join(sock.SetReadBuffer(10_000), sock.SetWriteBuffer(10_000)); err != nil {
		t.Fatal(err)
	}
	var log lines
	tellBuffers(log.logger(), slog.LevelWarn, sock)
	if log.count("sysctl -w net.core.rmem_max=7340032 net.core.wmem_max=7340032") != 1 {
		t.Errorf("log says %q", log.all())
	}
	quietQUIC()
	if os.Getenv("QUIC_GO_DISABLE_RECEIVE_BUFFER_WARNING") == "" {
		t.Error("quic-go writes to standard error")
	}
}
