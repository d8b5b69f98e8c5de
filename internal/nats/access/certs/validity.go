package certs

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"time"
)

// Validity says when a certificate is valid.
type Validity struct {
	Name                string // the common name, or else the whole subject
	NotBefore, NotAfter time.Time
}

func validityOf(c *x509.Certificate) Validity {
	return Validity{cmp.Or(c.Subject.CommonName, c.Subject.String()), c.NotBefore, c.NotAfter}
}

// InPEM lists the certificates of a PEM text, in their order. It skips all other blocks.
func InPEM(text []byte) (list []Validity) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if c, err := x509.ParseCertificate(block.Bytes); err == nil {
			list = append(list, validityOf(c))
		}
	}
	return list
}

// InChain lists a loaded certificate, and then its intermediates.
func InChain(pair *tls.Certificate) (list []Validity) {
	if pair.Leaf == nil {
		return nil
	}
	list = append(list, validityOf(pair.Leaf))
	for i := 1; i < len(pair.Certificate); i++ {
		if c, err := x509.ParseCertificate(pair.Certificate[i]); err == nil {
			list = append(list, validityOf(c))
		}
	}
	return list
}
