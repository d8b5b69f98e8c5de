package auth

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"log/slog"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/storage/vfs"
)

func identityOf(t *testing.T, c ServerTLS) *Certificates {
	t.Helper()
	id, err := LoadCertificates(&c, false, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	return id
}

// The next certificate replaces one that is removed, damaged or partly rotated.
func TestNextCertificate(t *testing.T) {
	dir := t.TempDir()
	tls := ServerTLS{Dir: dir}
	first := identityOf(t, tls)
	if again := identityOf(t, tls); first.Fingerprint() != again.Fingerprint() || pinOf(first.ring.Load().Next.cert) != pinOf(again.ring.Load().Next.cert) {
		t.Fatal("a start changes the certificates")
	}
	last := first
	for name, harm := range map[string]func(cert, key string) error{
		"both removed": func(cert, key string) error { _ = os.Remove(key); return os.Remove(cert) },
		"cert removed": func(cert, _ string) error { return os.Remove(cert) },
		"key removed":  func(_, key string) error { return os.Remove(key) },
		"power cut":    func(cert, _ string) error { return os.WriteFile(cert, nil, 0o600) },
		"flipped byte": func(cert, _ string) error {
			b, err := os.ReadFile(cert)
			if err != nil {
				return err
			}
			b[len(b)/2] ^= 1 // still valid base64, but a different certificate
			return os.WriteFile(cert, b, 0o600)
		},
	} {
		if err := harm(filepath.Join(dir, HubCertFile), filepath.Join(dir, HubKeyFile)); err != nil {
			t.Fatal(err)
		}
		now := identityOf(t, tls)
		if pinOf(now.ring.Load().Own.cert) != pinOf(last.ring.Load().Next.cert) || pinOf(now.ring.Load().Next.cert) == pinOf(now.ring.Load().Own.cert) {
			t.Errorf("%s: another certificate than the one that was announced", name)
		}
		last = now
	}
	// Without a next certificate, the hub keeps the current one.
	if err := os.Remove(filepath.Join(dir, HubNextFile)); err != nil {
		t.Fatal(err)
	}
	if now := identityOf(t, tls); pinOf(now.ring.Load().Own.cert) != pinOf(last.ring.Load().Own.cert) || now.ring.Load().Next.cert == nil {
		t.Error("the next certificate is missed")
	}
}

func TestAnnounced(t *testing.T) {
	p := func(s string) (pins []pin) {
		for _, r := range s {
			pins = append(pins, pin{byte(r)})
		}
		return pins
	}
	a := announced{}
	for _, step := range []struct{ hears, trusts string }{
		{"AB", "ABX"}, // A and X are the configured pins
		{"AB", "ABX"},
		{"CD", "CDABX"}, // a second hub announces C and D
		{"BE", "BECDX"}, // the first hub drops A, so A is no longer trusted although it is configured
		{"AB", "ABCDX"}, // the first hub was restored from a backup, and announces A again
	} {
		a = a.with(p(step.hears))
		if got := a.trusted(p("XA")); !slices.Equal(got, p(step.trusts)) {
			t.Errorf("after %s: %v", step.hears, got)
		}
	}
}

// A hub rotates to its next certificate even if it cannot overwrite the files of the current one.
func TestNextCertificateNotKept(t *testing.T) {
	dir := t.TempDir()
	log := slog.New(slog.DiscardHandler)
	id, err := LoadCertificates(&ServerTLS{Dir: dir}, false, log)
	if err != nil {
		t.Fatal(err)
	}
	next := Fingerprint(id.ring.Load().Next.cert.Certificate[0])
	key := filepath.Join(dir, HubKeyFile)
	if err := errors.Join(os.Remove(key), os.MkdirAll(filepath.Join(key, "full"), 0o700)); err != nil {
		t.Fatal(err)
	}
	if id, err = LoadCertificates(&ServerTLS{Dir: dir}, false, log); err != nil || id.Fingerprint() != next {
		t.Fatalf("%v, %v", id, err)
	}
	if err := os.RemoveAll(key); err != nil {
		t.Fatal(err)
	}
	if id, err = LoadCertificates(&ServerTLS{Dir: dir}, false, log); err != nil || id.Fingerprint() != next || len(id.toAnnounce()) != 2 {
		t.Errorf("with room again: %v, %v", id, err)
	}
}

// An unreadable key is a permission problem, not damage, so it is not replaced.
func TestUnreadableKey(t *testing.T) {
	if os.Geteuid() == 0 {
		t.Skip("root reads everything")
	}
	dir := t.TempDir()
	if _, err := LoadCertificates(&ServerTLS{Dir: dir}, false, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	key := filepath.Join(dir, HubKeyFile)
	was, err := os.Stat(key)
	if err == nil {
		err = os.Chmod(key, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	if _, err = LoadCertificates(&ServerTLS{Dir: dir}, false, slog.New(slog.DiscardHandler)); err == nil || !strings.Contains(err.Error(), "let the user that runs the hub read them") {
		t.Error(err)
	}
	if is, err := os.Stat(key); err != nil || !os.SameFile(was, is) {
		t.Errorf("the key is another one: %v", err)
	}
}

func TestHalfWrittenCertificate(t *testing.T) {
	dir := t.TempDir()
	cert, key := filepath.Join(dir, "c.pem"), filepath.Join(dir, "k.pem")
	if err := generate(cert, key); err != nil {
		t.Fatal(err)
	}
	var log bytes.Buffer
	id, err := LoadCertificates(&ServerTLS{CertFile: cert, KeyFile: key}, false, slog.New(slog.NewTextHandler(&log, nil)))
	if err != nil {
		t.Fatal(err)
	}
	was := id.Fingerprint()
	next, _, err := selfSigned()
	if err == nil {
		err = vfs.WriteFile(cert, next)
	}
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		id.file.Forget()
		if id.Fingerprint() != was {
			t.Error("a certificate without its key is used")
		}
	}
	if n := strings.Count(log.String(), "are not a matching certificate and key"); n != 1 {
		t.Errorf("told %d times:\n%s", n, &log)
	}
}

// The error for a certificate outside its validity period points to the clock.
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
		conf, err := ClientConfig(&ClientTLS{CAFile: file}, "quic://hub", "hub")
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
