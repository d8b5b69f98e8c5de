package auth

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"os"
	"strings"
	"time"

	"petiole/storage/vfs"
	"petiole/sync/frame"
)

// ClientTLS says which hub certificates an edge trusts. At most one of CAFile and Pinned is set.
// With neither, the system's roots are used.
type ClientTLS struct {
	// CAFile names a PEM file of certificate authorities (or of the hub's
	// own self-signed certificate).
	CAFile string
	// Pinned is the SHA-256 fingerprint of the hub's certificate: "sha256:" and 64 hex digits,
	// optionally with colons. Spaces separate several fingerprints.
	Pinned string
	// ServerName is the name expected in the certificate (default: the URL's
	// host). Not used with Pinned.
	ServerName string
}

// Names of the generated certificate and its key.
const (
	HubCertFile = "hub.crt"
	HubKeyFile  = "hub.key"
)

// Fingerprint returns "sha256:" and the hex SHA-256 of a certificate's DER
// form, the form in which certificates are pinned.
func Fingerprint(der []byte) string {
	sum := sha256.Sum256(der)
	return "sha256:" + hex.EncodeToString(sum[:])
}

// CertError says that the hub's certificate is not one that the edge trusts.
type CertError struct {
	URL      string
	Expected string // what the edge would have trusted
	Actual   string // fingerprint of the certificate received
	Cause    error  // why verification failed; nil if pinned
	Remedy   string
}

func (e *CertError) Error() string {
	s := fmt.Sprintf("certificate of %s is not trusted: got %s, expected %s", e.URL, e.Actual, e.Expected)
	if e.Cause != nil {
		s += " (" + e.Cause.Error() + ")"
	}
	return s + ": " + e.Remedy
}

func (e *CertError) Unwrap() error { return e.Cause }

// parsePin returns the 32 bytes of "sha256:HEX".
func parsePin(text string) (pin, error) {
	hexa, ok := strings.CutPrefix(strings.ToLower(strings.TrimSpace(text)), "sha256:")
	b, err := hex.DecodeString(strings.ReplaceAll(hexa, ":", ""))
	if !ok || err != nil || len(b) != sha256.Size {
		return pin{}, fmt.Errorf("pinned %q is not of the form sha256:HEX with 64 hex digits", text)
	}
	return pin(b), nil
}

// helloCurves lists key exchanges that keep the edge's TLS ClientHello within one datagram. A
// hybrid key share (X25519MLKEM768) needs two. If the first of them is lost, or arrives just before
// the hub listens, the handshake waits several round trips for a retransmission. The price is that
// recorded traffic is not safe from a future quantum computer.
var helloCurves = []tls.CurveID{tls.X25519, tls.CurveP256}

// ClientConfig returns the TLS configuration for one URL. It rejects a certificate with a
// *CertError.
func ClientConfig(c *ClientTLS, url, host string) (*tls.Config, error) {
	name := host
	if c.ServerName != "" {
		name = c.ServerName
	}
	conf := &tls.Config{
		MinVersion:       tls.VersionTLS13,
		NextProtos:       []string{frame.ALPN},
		ServerName:       name,
		CurvePreferences: helloCurves,
		// Skipping the built-in verification is safe, because VerifyConnection below always
		// verifies the certificate. Doing it there lets the error name the received and the
		// expected certificate.
		InsecureSkipVerify: true,
	}
	if c.CAFile != "" && c.Pinned != "" {
		return nil, errors.New("tls: both ca_file and pinned are set; keep one")
	}
	if c.Pinned != "" {
		pins, err := parsePins(c.Pinned)
		if err != nil {
			return nil, err
		}
		conf.VerifyConnection = func(cs tls.ConnectionState) error { return checkPins(pins, url, cs) }
		return conf, nil
	}
	var roots *x509.CertPool
	expected, remedy := "one that the system's roots vouch for", "set ca_file, or pinned to the fingerprint that the hub logs at start"
	if c.CAFile != "" {
		b, err := os.ReadFile(c.CAFile)
		if err != nil {
			return nil, fmt.Errorf("tls: read ca_file: %w", err)
		}
		var prints []string
		roots = x509.NewCertPool()
		for rest := b; ; {
			var block *pem.Block
			block, rest = pem.Decode(rest)
			if block == nil {
				break
			}
			if block.Type != "CERTIFICATE" {
				continue
			}
			cert, err := x509.ParseCertificate(block.Bytes)
			if err != nil {
				return nil, fmt.Errorf("tls: ca_file %s: %w", c.CAFile, err)
			}
			roots.AddCert(cert)
			prints = append(prints, Fingerprint(cert.Raw))
		}
		if len(prints) == 0 {
			return nil, fmt.Errorf("tls: ca_file %s holds no PEM certificate", c.CAFile)
		}
		if len(prints) > 4 {
			prints = append(prints[:4], "…")
		}
		expected = fmt.Sprintf("one issued by %s for %q", strings.Join(prints, " or "), name)
		remedy = "check that ca_file " + c.CAFile + " is the authority of this hub and that the certificate names the host in the URL"
	}
	conf.VerifyConnection = func(cs tls.ConnectionState) error {
		leaf := cs.PeerCertificates[0]
		inter := x509.NewCertPool()
		for _, cert := range cs.PeerCertificates[1:] {
			inter.AddCert(cert)
		}
		_, err := leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: name, Intermediates: inter})
		if err == nil {
			return nil
		}
		return &CertError{URL: url, Expected: expected, Actual: Fingerprint(leaf.Raw), Cause: err, Remedy: cmp.Or(wrongTime(err, time.Now()), remedy)}
	}
	return conf, nil
}

// wrongTime returns the remedy if a certificate was rejected as expired or not yet valid. A machine
// without a clock battery starts years in the past.
func wrongTime(err error, now time.Time) string {
	var invalid x509.CertificateInvalidError
	if !errors.As(err, &invalid) || invalid.Reason != x509.Expired || invalid.Cert == nil {
		return ""
	}
	const form = time.DateTime + " MST"
	is := now.UTC().Format(form)
	if from := invalid.Cert.NotBefore; now.Before(from) {
		return fmt.Sprintf("set this machine's clock: it says %s, and the certificate is valid from %s on", is, from.UTC().Format(form))
	}
	return fmt.Sprintf("renew the certificate, it was valid until %s; or set this machine's clock, if it is not %s", invalid.Cert.NotAfter.UTC().Format(form), is)
}

// generate writes a self-signed certificate and its key. It writes the key first, because a crash
// must not leave a certificate that looks complete but has no key.
func generate(certFile, keyFile string) error {
	cert, key, err := selfSigned()
	if err != nil {
		return err
	}
	defer clear(key)
	if err := vfs.WriteFile(keyFile, key); err != nil {
		return err
	}
	return vfs.WriteFile(certFile, cert)
}

// selfSigned makes a certificate for this host, and its key, as PEM.
func selfSigned() (cert, private []byte, err error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127))
	if err != nil {
		return nil, nil, err
	}
	host, err := os.Hostname()
	if err != nil || host == "" {
		host = "localhost"
	}
	names := []string{host}
	if host != "localhost" {
		names = append(names, "localhost")
	}
	tmpl := &x509.Certificate{
		SerialNumber:          serial,
		Subject:               pkix.Name{CommonName: "petiole hub " + host},
		NotBefore:             time.Now().Add(-time.Hour),
		NotAfter:              time.Now().AddDate(20, 0, 0), // edges trust it by its fingerprint, so it need not expire
		KeyUsage:              x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
		BasicConstraintsValid: true,
		IsCA:                  true, // so that it can serve as its own ca_file
		DNSNames:              names,
		IPAddresses:           []net.IP{net.IPv4(127, 0, 0, 1), net.IPv6loopback},
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, key.Public(), key)
	if err != nil {
		return nil, nil, err
	}
	pkcs8, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, nil, err
	}
	defer clear(pkcs8)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: pkcs8}), nil
}
