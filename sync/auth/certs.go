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

	"petiole/internal/certs"
	"petiole/sync/frame"
)

// A hub has a certificate of its own, and the one that takes its place one day. Edges that pin
// hear of both whenever they connect, so that none is cut off when that day comes, nor when a
// certificate from files is renewed: they say which ones they trust, and get one of these.

// ServerTLS is the hub's certificate. Without files the hub shows one of its own,
// which it generates in Dir as hub.crt and hub.key; edges that pin get that in any
// case, once they have heard of it.
type ServerTLS struct {
	CertFile, KeyFile string
	Dir               string
}

// HubNextFile is the certificate, with its key, that takes the place of [HubCertFile] when
// that is removed.
const HubNextFile = "hub-next.pem"

// Certificates is what a hub shows that it is by.
type Certificates struct {
	dir  string
	log  *slog.Logger
	file *certs.File // as configured; nil: there is none
	// ring has the generated certificates. A single hub may lack either, and has no others.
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
				log.Error("the certificate was not read anew", "error", err)
				return
			}
			log.Info("the certificate has changed and was read anew", "certificate", id.Fingerprint())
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
		log.Warn("the hub has no certificate of its own beside the configured one", "error", err)
	}
	return id, nil
}

// ownCertificates returns the generated certificate in dir and the next one. If the former was
// removed, or damage has changed it, the next one takes its place.
func ownCertificates(dir string, log *slog.Logger) (own, next *tls.Certificate, err error) {
	certFile, keyFile, nextFile := filepath.Join(dir, HubCertFile), filepath.Join(dir, HubKeyFile), filepath.Join(dir, HubNextFile)
	next, nextText := loadNext(nextFile)
	own, err = loadOwn(certFile, keyFile)
	switch {
	case err == nil:
	case errors.Is(err, fs.ErrPermission): // a copy that an administrator has put back is whole
		return nil, nil, fmt.Errorf("%w; let the user that runs the hub read them", err)
	case next != nil:
		if !errors.Is(err, fs.ErrNotExist) {
			log.Error("the hub's certificate is damaged; the next one takes its place, which edges know; check the disk", "error", err)
		}
		cert, key := splitPEM(nextText)
		if err := errors.Join(WriteFile(keyFile, key), WriteFile(certFile, cert)); err != nil { // a full disk: the next start tries again
			log.Error("the hub's next certificate is used, and could not take its place on disk", "error", err)
			return next, nil, nil
		}
		log.Info("the hub's next certificate has taken the place of the one that was removed", "certificate", Fingerprint(next.Certificate[0]))
		own = next
	case errors.Is(err, fs.ErrNotExist):
		if _, there := os.Stat(certFile); there == nil {
			return nil, nil, err // its key is missing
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
		err = WriteFile(nextFile, append(cert, key...))
	}
	if err != nil { // a full disk: the next start tries again
		log.Warn("there is no next certificate yet; leave the one there is in place", "error", err)
		return own, nil, nil
	}
	next, _ = loadNext(nextFile)
	return own, next, nil
}

// loadOwn reads a certificate and its key. One that says to be signed by itself has to be.
func loadOwn(certFile, keyFile string) (*tls.Certificate, error) {
	c, err := tls.LoadX509KeyPair(certFile, keyFile)
	if err != nil {
		return nil, fmt.Errorf("load %s and %s: %w", certFile, keyFile, err)
	}
	if err := whole(&c); err != nil {
		return nil, fmt.Errorf("%s: %w", certFile, err)
	}
	return &c, nil
}

func whole(c *tls.Certificate) error {
	x, err := x509.ParseCertificate(c.Certificate[0])
	if err == nil && bytes.Equal(x.RawIssuer, x.RawSubject) {
		err = x.CheckSignature(x.SignatureAlgorithm, x.RawTBSCertificate, x.Signature)
	}
	return err
}

// loadNext returns the next certificate, nil if there is none that can be used.
func loadNext(file string) (*tls.Certificate, []byte) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, nil
	}
	c, err := tls.X509KeyPair(text, text)
	if err != nil || whole(&c) != nil {
		return nil, nil
	}
	return &c, text
}

// splitPEM parts a certificate from its key.
func splitPEM(text []byte) (cert, key []byte) {
	for {
		var b *pem.Block
		if b, text = pem.Decode(text); b == nil {
			return cert, key
		}
		if b.Type == "CERTIFICATE" {
			cert = append(cert, pem.EncodeToMemory(b)...)
		} else {
			key = append(key, pem.EncodeToMemory(b)...)
		}
	}
}

// usual returns the certificate for edges that do not say which they trust.
func (id *Certificates) usual() *tls.Certificate {
	if id.file != nil {
		return id.file.Get()
	}
	return id.ring.Load().Own.cert
}

// Fingerprint is that of the usual certificate.
func (id *Certificates) Fingerprint() string { return Fingerprint(id.usual().Certificate[0]) }

// lasting returns the certificates that edges are to trust from now on.
func (id *Certificates) lasting() (list []*tls.Certificate) {
	ring := id.ring.Load()
	if ring.Own.cert == nil {
		return []*tls.Certificate{id.usual()}
	}
	if list = append(list, ring.Own.cert); ring.Next.cert != nil {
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
		SessionTicketsDisabled: true, // every edge proves itself anew
	}
}

// choose returns a certificate that the edge trusts, if it says which ones that are.
func (id *Certificates) choose(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	all := append([]*tls.Certificate{id.usual()}, id.lasting()...)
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
	return id.usual(), nil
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

// trustPrefix is followed by the hint of a certificate that an edge trusts, in the list of
// protocols that it offers in the TLS handshake. Hubs pass over those that they do not know.
const trustPrefix = "pin/"

// hint is enough of a pin to find the certificate among those of a hub.
func (p pin) hint() string { return hex.EncodeToString(p[:6]) }

// TopicCertificates is what a hub tells its edges: the pins of the certificates that it will
// show them, one after the other.
const TopicCertificates = "certificates"

// Announcement returns what a hub tells an edge that connects.
func (id *Certificates) Announcement() []byte {
	var pins []byte
	for _, c := range id.lasting() {
		p := pinOf(c)
		pins = append(pins, p[:]...)
	}
	return pins
}

// Pins returns the fingerprints of the certificates that the hub shows to edges that trust
// them, now and later.
func (id *Certificates) Pins() (pins []string) {
	for _, c := range id.lasting() {
		pins = append(pins, pinOf(c).String())
	}
	return pins
}

// Key derives a stable secret for a purpose from the hub's private key, so
// that a hub that was restarted can tell edges that their connection is gone.
func (id *Certificates) Key(purpose string) (out [32]byte, err error) {
	der, err := x509.MarshalPKCS8PrivateKey(id.lasting()[0].PrivateKey)
	if err != nil {
		return out, fmt.Errorf("tls: derive %s: %w", purpose, err)
	}
	defer clear(der)
	mac := hmac.New(sha256.New, der)
	mac.Write([]byte("petiole " + purpose))
	mac.Sum(out[:0])
	return out, nil
}
