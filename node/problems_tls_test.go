//go:build !windows

package node

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"log/slog"
	"math/big"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/config"
	"petiole/internal/nats/access/certs"
)

// issued returns a certificate in PEM that has lived for years, and expires in some days.
func issued(t *testing.T, name string, days int) string {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	c := &x509.Certificate{
		SerialNumber: big.NewInt(1),
		Subject:      pkix.Name{CommonName: name},
		NotBefore:    time.Now().AddDate(-5, 0, 0),
		NotAfter:     time.Now().AddDate(0, 0, days),
	}
	der, err := x509.CreateCertificate(rand.Reader, c, c, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
}

func writePEM(t *testing.T, path, text string) string {
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestChainsAndAuthoritiesExpire(t *testing.T) {
	cert, key, _ := keyPair(t)
	own := string(readRegular(cert))
	for _, c := range []struct{ block, chain, authorities, want string }{
		{"tls { %s }", issued(t, "mid", 300), issued(t, "root", 300), ""},
		{"tls { %s }", issued(t, "mid", 2), issued(t, "root", 300), "intermediate certificate \"mid\" in the cert_file of `tls` expires"},
		{"tls { %s }", "", issued(t, "root", 2), "authority \"root\" in the ca_file of `tls` expires"},
		{"tls { %s }", "", issued(t, "root", 2) + issued(t, "next", 300), ""},
		{`websocket { listen: "127.0.0.1:-1", tls { %s } }`, "", issued(t, "root", -1), "ca_file of `websocket { tls }`, which expired"},
	} {
		ca := writePEM(t, filepath.Join(t.TempDir(), "ca.pem"), c.authorities)
		files := fmt.Sprintf("cert_file: %q, key_file: %q, ca_file: %q", writePEM(t, cert, own+c.chain), key, ca)
		n, _, _ := startNode(t, "listen: \"127.0.0.1:-1\"\n"+fmt.Sprintf(c.block, files))
		wantTrouble(t, certificateProblems(n.expiries()).Failing(), c.want)

		writePEM(t, ca, issued(t, "next", 300)) // the listener keeps its authorities until a reload
		wantTrouble(t, certificateProblems(n.expiries()).Failing(), c.want)
	}
}

func TestAuthoritiesOfConnectionsToServers(t *testing.T) {
	n, _, _ := startNode(t, `listen: "127.0.0.1:-1"`)
	defer n.conf.Store(n.Config())
	ending := &config.TLS{Authorities: certs.InPEM([]byte(issued(t, "root", 2)))}
	for block, cfg := range map[string]*config.Config{
		"hub { tls }":       {Uplink: &config.Uplink{Authorities: ending.Authorities}},
		"resolver_tls":      {Operator: &config.Operator{TLS: ending}},
		"leafnodes { tls }": {LeafNodes: config.LeafNodes{TLS: ending}},
		"cluster { tls }":   {Cluster: &config.Cluster{TLS: ending}},
	} {
		n.conf.Store(cfg)
		wantTrouble(t, certificateProblems(n.expiries()), "ca_file of `"+block+"` expires")
	}

	// Each connection between hubs reads the file again.
	ending.CAFile = writePEM(t, filepath.Join(t.TempDir(), "ca.pem"), issued(t, "next", 300))
	n.conf.Store(&config.Config{Cluster: &config.Cluster{TLS: ending}})
	wantTrouble(t, certificateProblems(n.expiries()), "")
}

func TestRenewedIntermediateNeedsNoReload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cert, key, _ := keyPair(t)
		own := string(readRegular(cert))
		files := &config.TLS{CertFile: writePEM(t, cert, own+issued(t, "mid", 2)), KeyFile: key}
		if err := config.LoadTLS(files); err != nil {
			t.Fatal(err)
		}
		conf := renewingTLS(files, slog.New(slog.DiscardHandler))
		writePEM(t, cert, own+issued(t, "the next intermediate", 300))
		time.Sleep(time.Minute)
		if chain := certs.InChain(&resolveTLS(conf).Certificates[0]); chain[1].Name != "the next intermediate" {
			t.Errorf("the listener serves %v", chain)
		}
	})
}
