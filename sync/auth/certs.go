package auth

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"

	"petiole/internal/nats/access/certs"
	"petiole/storage/vfs"
	"petiole/sync/frame"
)

// A hub has a current generated certificate, and a next one that will replace it. Edges that pin
// certificates (trust them by fingerprint) learn both fingerprints at each connection. An edge
// lists its pins in the handshake, and the hub presents a certificate that matches one. So neither
// rotating the generated certificate nor renewing a configured one locks an edge out.

// ServerTLS configures the hub's certificate. Without files the hub presents a certificate that it
// generates in Dir as hub.crt and hub.key. An edge that has learned the generated certificate's pin
// always gets that one.
type ServerTLS struct {
	CertFile, KeyFile string
	Dir               string
}

// HubNextFile holds the certificate and key that replace [HubCertFile] when that file is removed.
const HubNextFile = "hub-next.pem"

// Certificates holds the certificates that a hub presents to edges.
type Certificates struct {
	dir  string
	log  *slog.Logger
	file *certs.File // the configured certificate, or nil
	// ring holds the generated certificates. On a hub without a cluster, ring.Own or ring.Next may
	// be missing, and ring.Others is empty.
	ring atomic.Pointer[keyring]
}

// LoadCertificates loads, or generates, the hub's certificates.
func LoadCertificates(c *ServerTLS, clustered bool, log *slog.Logger) (*Certificates, error) {
	if (c.CertFile == "") != (c.KeyFile == "") {
		return nil, errors.New("tls: cert_file and key_file have to be set together")
	}
	if c.CertFile == "" && c.Dir == "" {
		return nil, errors.New("tls: no certificate configured and no directory to keep a generated one in")
	}
	id, ring := &Certificates{dir: c.Dir, log: log}, &keyring{}
	id.ring.Store(ring)
	var err error
	if c.CertFile != "" {
		if id.file, err = certs.Load(c.CertFile, c.KeyFile, func(err error) {
			if err != nil {
				log.Error("cannot reload the certificate", "error", err)
				return
			}
			log.Info("reloaded the changed certificate", "certificate", id.Fingerprint())
		}); err != nil {
			return nil, fmt.Errorf("tls: %w", err)
		}
	}
	if c.Dir == "" {
		return id, nil
	}
	if clustered {
		if *ring, err = loadKeyring(c.Dir, log); err != nil {
			return nil, fmt.Errorf("tls: the cluster's certificates: %w", err)
		}
		return id, nil
	}
	if ring.Own.cert, ring.Next.cert, err = ownCertificates(c.Dir, log); err != nil && id.file == nil {
		return nil, fmt.Errorf("tls: self-signed certificate: %w", err)
	} else if err != nil {
		log.Warn("cannot load or generate the hub's own certificate; only the configured one is used", "error", err)
	}
	return id, nil
}

// ownCertificates returns the generated certificate in dir and the next one. If the first was
// removed or is damaged, the next one replaces it.
func ownCertificates(dir string, log *slog.Logger) (own, next *tls.Certificate, err error) {
	certFile, keyFile, nextFile := filepath.Join(dir, HubCertFile), filepath.Join(dir, HubKeyFile), filepath.Join(dir, HubNextFile)
	next, nextText := loadNext(nextFile)
	own, err = loadOwn(certFile, keyFile)
	switch {
	case err == nil:
	case errors.Is(err, fs.ErrPermission): // do not treat the file as damaged: an administrator may have restored it with the wrong owner
		return nil, nil, fmt.Errorf("%w; let the user that runs the hub read them", err)
	case next != nil:
		if !errors.Is(err, fs.ErrNotExist) {
			log.Error("the hub's certificate is damaged; using the next one, which edges already trust; check the disk", "error", err)
		}
		cert, key := splitPEM(nextText)
		if err := errors.Join(vfs.WriteFile(keyFile, key), vfs.WriteFile(certFile, cert)); err != nil { // the disk may be full: go on, and let the next start try again
			log.Error("using the hub's next certificate, but cannot store it as the current one; the next start tries again", "error", err)
			return next, nil, nil
		}
		log.Info("the hub's next certificate replaces the one that was removed", "certificate", Fingerprint(next.Certificate[0]))
		own = next
	case errors.Is(err, fs.ErrNotExist):
		if _, there := os.Stat(certFile); there == nil {
			return nil, nil, err // the certificate exists, but its key is missing
		}
		if err := generate(certFile, keyFile); err != nil {
			return nil, nil, err
		}
		if own, err = loadOwn(certFile, keyFile); err != nil {
			return nil, nil, err
		}
	default:
		return nil, nil, err
	}
	if next != nil && !bytes.Equal(next.Certificate[0], own.Certificate[0]) {
		return own, next, nil
	}
	cert, key, err := selfSigned()
	if err == nil {
		err = vfs.WriteFile(nextFile, append(cert, key...))
	}
	if err != nil { // the disk may be full: go on, and let the next start try again
		log.Warn("cannot store a next certificate; do not remove the current one", "error", err)
		return own, nil, nil
	}
	next, _ = loadNext(nextFile)
	return own, next, nil
}

// loadOwn reads a certificate and its key. It verifies the signature of a self-signed certificate.
func loadOwn(certFile, keyFile string) (*tls.Certificate, error) {
	c, err := tls.LoadX509KeyPair(certFile, keyFile)
	if err != nil {
		return nil, fmt.Errorf("load %s and %s: %w", certFile, keyFile, err)
	}
	if err := checkSelfSignature(&c); err != nil {
		return nil, fmt.Errorf("%s: %w", certFile, err)
	}
	return &c, nil
}

func checkSelfSignature(c *tls.Certificate) error {
	x, err := x509.ParseCertificate(c.Certificate[0])
	if err == nil && bytes.Equal(x.RawIssuer, x.RawSubject) {
		err = x.CheckSignature(x.SignatureAlgorithm, x.RawTBSCertificate, x.Signature)
	}
	return err
}

// loadNext returns the next certificate, or nil if it is missing or unusable.
func loadNext(file string) (*tls.Certificate, []byte) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, nil
	}
	c, err := tls.X509KeyPair(text, text)
	if err != nil || checkSelfSignature(&c) != nil {
		return nil, nil
	}
	return &c, text
}

// splitPEM separates a certificate from its key.
func splitPEM(text []byte) (cert, key []byte) {
	for {
		var b *pem.Block
		b, text = pem.Decode(text)
		if b == nil {
			return cert, key
		}
		if b.Type == "CERTIFICATE" {
			cert = append(cert, pem.EncodeToMemory(b)...)
		} else {
			key = append(key, pem.EncodeToMemory(b)...)
		}
	}
}

// defaultCert returns the certificate for edges that list no pins.
func (id *Certificates) defaultCert() *tls.Certificate {
	if id.file != nil {
		return id.file.Get()
	}
	return id.ring.Load().Own.cert
}

// Fingerprint returns the fingerprint of the default certificate.
func (id *Certificates) Fingerprint() string { return Fingerprint(id.defaultCert().Certificate[0]) }

// toAnnounce returns the certificates that edges should trust from now on.
func (id *Certificates) toAnnounce() (list []*tls.Certificate) {
	ring := id.ring.Load()
	if ring.Own.cert == nil {
		return []*tls.Certificate{id.defaultCert()}
	}
	list = append(list, ring.Own.cert)
	if ring.Next.cert != nil {
		list = append(list, ring.Next.cert)
	}
	return list
}

// Config returns the TLS configuration.
func (id *Certificates) Config() *tls.Config {
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		NextProtos:             []string{frame.ALPN},
		GetCertificate:         id.choose,
		SessionTicketsDisabled: true, // every connection does a full handshake
	}
}

// choose returns a certificate that the edge has pinned, or else the default one.
func (id *Certificates) choose(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	all := append([]*tls.Certificate{id.defaultCert()}, id.toAnnounce()...)
	for _, p := range id.ring.Load().Others {
		all = append(all, p.cert)
	}
	for _, p := range hello.SupportedProtos {
		hint, ok := strings.CutPrefix(p, trustPrefix)
		if !ok {
			continue
		}
		for _, c := range all {
			if pinOf(c).hint() == hint {
				return c, nil
			}
		}
	}
	return id.defaultCert(), nil
}

// pin is the SHA-256 of a certificate.
type pin [sha256.Size]byte

func pinOf(c *tls.Certificate) pin { return sha256.Sum256(c.Certificate[0]) }

func (p pin) String() string { return "sha256:" + hex.EncodeToString(p[:]) }

// MarshalText implements [encoding.TextMarshaler].
func (p pin) MarshalText() ([]byte, error) { return []byte(p.String()), nil }

// UnmarshalText implements [encoding.TextUnmarshaler].
func (p *pin) UnmarshalText(text []byte) (err error) {
	*p, err = parsePin(string(text))
	return err
}

// trustPrefix begins each ALPN protocol name by which an edge tells the hub, during the handshake,
// one of the certificates that it trusts. Hubs ignore those that match none of their certificates.
const trustPrefix = "pin/"

// hint returns a prefix of the pin that is long enough to select one of a hub's certificates.
func (p pin) hint() string { return hex.EncodeToString(p[:6]) }

// TopicCertificates is the notice with the concatenated pins of the hub's current and next
// certificate.
const TopicCertificates = "certificates"

// Announcement returns the body of the [TopicCertificates] notice, which tells edges the
// certificates to trust.
func (id *Certificates) Announcement() []byte {
	var pins []byte
	for _, c := range id.toAnnounce() {
		p := pinOf(c)
		pins = append(pins, p[:]...)
	}
	return pins
}

// Pins returns the fingerprints of the hub's current and next certificate.
func (id *Certificates) Pins() (pins []string) {
	for _, c := range id.toAnnounce() {
		pins = append(pins, pinOf(c).String())
	}
	return pins
}

// Key derives a secret for the given purpose from the hub's private key. The secret is the same
// after a restart, which lets a restarted hub send valid QUIC resets for its former connections.
func (id *Certificates) Key(purpose string) (out [32]byte, err error) {
	der, err := x509.MarshalPKCS8PrivateKey(id.toAnnounce()[0].PrivateKey)
	if err != nil {
		return out, fmt.Errorf("tls: derive %s: %w", purpose, err)
	}
	defer clear(der)
	mac := hmac.New(sha256.New, der)
	mac.Write([]byte("petiole " + purpose))
	mac.Sum(out[:0])
	return out, nil
}
