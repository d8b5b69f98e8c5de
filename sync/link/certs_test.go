package link

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func identityOf(t *testing.T, c ServerTLS) *identity {
	t.Helper()
	id, err := loadIdentity(&c, false, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	return id
}

// The next certificate takes the place of one that is removed, damaged or half moved.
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
		"flipped octet": func(cert, _ string) error {
			b, err := os.ReadFile(cert)
			if err != nil {
				return err
			}
			b[len(b)/2] ^= 1 // still base64, and another certificate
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
	// Without the next one all is as before.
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
		{"AB", "ABX"}, // X is configured, and so is A
		{"AB", "ABX"},
		{"CD", "CDABX"}, // another hub
		{"BE", "BECDX"}, // A has been given up, though it is configured
		{"AB", "ABCDX"}, // a hub that was restored
	} {
		a = a.with(p(step.hears))
		if got := a.trusted(p("XA")); !slices.Equal(got, p(step.trusts)) {
			t.Errorf("after %s: %v", step.hears, got)
		}
	}
}

// An edge with a pinned certificate follows its hub from one to the next, though it was away
// when that happened.
func TestCertificateChanges(t *testing.T) {
	r := newRig(t)
	first := r.hub.Fingerprint()
	pinned := func(o *EdgeOptions) { o.Config.TLS.Pinned = first }
	e := r.edge(t, r.url(), pinned)
	known := func() bool { b, _ := r.states.Get(trustKey); return b != nil }
	until(t, "announcement kept", known)
	e.Close()

	r.hub.Close()
	for _, f := range []string{HubCertFile, HubKeyFile} {
		if err := os.Remove(filepath.Join(r.hubDir, f)); err != nil {
			t.Fatal(err)
		}
	}
	r.startHub(t, anyPort, nil)
	if r.hub.Fingerprint() == first {
		t.Fatal("the certificate is the same")
	}
	e = r.edge(t, r.url(), pinned)
	r.stream.addN(5, 8)
	r.sink.waitCount(t, "PLANT", 5)
	until(t, "first one given up", func() bool { return !slices.Contains(e.trust.pins(), r.pin(t, first)) })
	e.Close()

	// One from files is shown to those who have not heard of others, and renewed at will.
	dir := t.TempDir()
	cert, key := filepath.Join(dir, "c.pem"), filepath.Join(dir, "k.pem")
	renew := func() {
		if err := generate(cert, key); err != nil {
			t.Fatal(err)
		}
	}
	renew()
	r.hub.Close()
	r.startHub(t, anyPort, func(c *HubConfig) { c.TLS.CertFile, c.TLS.KeyFile = cert, key })
	file := r.hub.Fingerprint()
	states := &memStates{m: map[string][]byte{}}
	byFile := func(o *EdgeOptions) { o.Config.TLS.Pinned, o.States = file, states }
	e = r.edge(t, r.url(), byFile)
	until(t, "linked by the file's", func() bool { return e.Status().Connected && len(e.trust.pins()) > 1 })
	e.Close()
	renew()
	r.hub.certs.file.Forget()
	if r.hub.Fingerprint() == file {
		t.Fatal("the renewed certificate is not read")
	}
	e = r.edge(t, r.url(), byFile)
	until(t, "linked after the renewal", func() bool { return e.Status().Connected })
	e.Close()

	// Whoever changes what is pinned does not trust what was announced before.
	e = r.edge(t, r.url(), func(o *EdgeOptions) { o.Config.TLS.Pinned, o.States = first, states })
	until(t, "refused", func() bool { return strings.Contains(e.Status().LastError, "is not trusted") })
}

func (r *rig) pin(t *testing.T, text string) pin {
	t.Helper()
	p, err := parsePin(text)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// A hub goes on with its next certificate where that cannot be kept in its new place.
func TestNextCertificateNotKept(t *testing.T) {
	dir := t.TempDir()
	log := slog.New(slog.DiscardHandler)
	id, err := loadIdentity(&ServerTLS{Dir: dir}, false, log)
	if err != nil {
		t.Fatal(err)
	}
	next := Fingerprint(id.ring.Load().Next.cert.Certificate[0])
	key := filepath.Join(dir, HubKeyFile)
	if err := errors.Join(os.Remove(key), os.MkdirAll(filepath.Join(key, "full"), 0o700)); err != nil {
		t.Fatal(err)
	}
	if id, err = loadIdentity(&ServerTLS{Dir: dir}, false, log); err != nil || id.Fingerprint() != next {
		t.Fatalf("%v, %v", id, err)
	}
	if err := os.RemoveAll(key); err != nil {
		t.Fatal(err)
	}
	if id, err = loadIdentity(&ServerTLS{Dir: dir}, false, log); err != nil || id.Fingerprint() != next || len(id.lasting()) != 2 {
		t.Errorf("with room again: %v, %v", id, err)
	}
}

// A key that the hub may not read is another administrator's mistake, and stays.
func TestUnreadableKey(t *testing.T) {
	if os.Geteuid() == 0 {
		t.Skip("root reads everything")
	}
	dir := t.TempDir()
	if _, err := loadIdentity(&ServerTLS{Dir: dir}, false, slog.New(slog.DiscardHandler)); err != nil {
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
	if _, err = loadIdentity(&ServerTLS{Dir: dir}, false, slog.New(slog.DiscardHandler)); err == nil || !strings.Contains(err.Error(), "let the user that runs the hub read them") {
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
	id, err := loadIdentity(&ServerTLS{CertFile: cert, KeyFile: key}, false, slog.New(slog.NewTextHandler(&log, nil)))
	if err != nil {
		t.Fatal(err)
	}
	was := id.Fingerprint()
	next, _, err := selfSigned()
	if err == nil {
		err = WriteFile(cert, next)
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
	if n := strings.Count(log.String(), "are no certificate with its key"); n != 1 {
		t.Errorf("told %d times:\n%s", n, &log)
	}
}
