package postgres

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"slices"
)

// verifyLikeLibpq replaces the check of sslmode=verify-full, because Go's ignores the Common Name.
// It leaves the other modes alone. c may be nil.
func verifyLikeLibpq(c *tls.Config) {
	if c == nil || c.InsecureSkipVerify {
		return
	}
	c.InsecureSkipVerify = true
	c.VerifyConnection = func(s tls.ConnectionState) error {
		o := x509.VerifyOptions{Roots: c.RootCAs, Intermediates: x509.NewCertPool()}
		for _, cert := range s.PeerCertificates[1:] {
			o.Intermediates.AddCert(cert)
		}
		chains, err := s.PeerCertificates[0].Verify(o)
		if err != nil {
			return err
		}
		return verifyHost(chains[0], c.ServerName)
	}
}

// verifyHost checks that a verified chain is for the host. The Common Name counts only if the certificate
// has no alternative name of the host's kind.
func verifyHost(chain []*x509.Certificate, host string) error {
	cert, isIP := chain[0], net.ParseIP(host) != nil
	err := cert.VerifyHostname(host)
	hasAltName := (isIP && len(cert.IPAddresses) > 0) || (!isIP && len(cert.DNSNames) > 0)
	if err == nil || hasAltName {
		return err
	}
	if slices.ContainsFunc(chain, constrainsNames) { // Verify has applied the constraints only to alternative names
		return fmt.Errorf("x509: the CA has name constraints, so the certificate needs %s in its subjectAltName", host)
	}
	names := append([]string{cert.Subject.CommonName}, cert.DNSNames...)
	if slices.Contains(names, host) || (&x509.Certificate{DNSNames: names}).VerifyHostname(host) == nil {
		return nil
	}
	return fmt.Errorf("x509: certificate is valid for %.80q, not %s", names, host)
}

func constrainsNames(ca *x509.Certificate) bool {
	return len(ca.PermittedDNSDomains)+len(ca.ExcludedDNSDomains)+len(ca.PermittedIPRanges)+len(ca.ExcludedIPRanges) > 0
}
