package app

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"os"
	"time"

	"github.com/nats-io/jwt/v2"

	"petiole/internal/access/secret"
	"petiole/internal/config"
	"petiole/internal/health"
	"petiole/internal/ops/admin"
)

// certificateProblems lists the certificates and credentials that are not valid, or will soon expire.
func certificateProblems(expiries []admin.Expiry) (list health.List) {
	for _, e := range expiries {
		list = append(list, e.Conditions(time.Now())...)
	}
	return list
}

// credentialsExpiry reads the login of an edge's link, as the next connection will. The link itself reports a
// file that it cannot use.
func credentialsExpiry(cfg *config.Config) []admin.Expiry {
	if cfg.Uplink == nil || cfg.Uplink.Credentials == "" {
		return nil
	}
	token, _, _ := secret.Credentials(readRegular(cfg.Uplink.Credentials))
	claims, err := jwt.DecodeUserClaims(token)
	if err != nil || claims.Expires <= 0 || time.Unix(claims.Expires, 0).Year() > 9999 { // JSON has no later time
		return nil
	}
	return []admin.Expiry{{Block: admin.Credentials, NotBefore: time.Unix(claims.IssuedAt, 0).UTC(), NotAfter: time.Unix(claims.Expires, 0).UTC()}}
}

// expiries lists the node's certificates and credentials.
func (n *Node) expiries() []admin.Expiry {
	list := credentialsExpiry(n.Config())
	check := func(block string, c *x509.Certificate) {
		if c != nil {
			list = append(list, admin.Expiry{Block: block, NotBefore: c.NotBefore, NotAfter: c.NotAfter})
		}
	}
	served := func(block string, conf *tls.Config) {
		if conf != nil {
			for _, c := range resolveTLS(conf).Certificates {
				check(block, c.Leaf)
			}
		}
	}
	// These blocks follow their files, and their owners do not show what they have loaded.
	followed := func(block string, t *config.TLS) {
		if t == nil || t.Config == nil {
			return
		}
		for i, c := range t.Config.Certificates {
			file := t.CertFile
			if len(t.Certs) > 0 {
				file = t.Certs[i].CertFile
			}
			check(block, readCertificate(file, c.Leaf))
		}
	}
	set, cfg := n.Broker.Settings(), n.Config()
	served("tls", set.TLS)
	if set.WebSocket != nil {
		served("websocket { tls }", set.WebSocket.TLS)
	}
	if set.MQTT != nil {
		served("mqtt { tls }", set.MQTT.TLS)
	}
	followed("leafnodes { tls }", cfg.LeafNodes.TLS)
	for i := range cfg.LeafNodes.Remotes {
		if t := cfg.LeafNodes.Remotes[i].TLS; t != nil {
			served("leafnodes { remotes }", t.Config)
		}
	}
	if cfg.Edges != nil {
		followed("edges { tls }", cfg.Edges.TLS)
	}
	if cfg.Cluster != nil {
		followed("cluster { tls }", cfg.Cluster.TLS)
	}
	if g := cfg.Gateway; g != nil {
		followed("gateway { tls }", g.TLS)
		for i := range g.Remotes {
			followed("gateway { gateways }", g.Remotes[i].TLS)
		}
	}
	return list
}

// renewalProblems lists the TLS files that have become unusable. The previous certificates stay in use,
// which hides that until the next start.
func renewalProblems(cfg *config.Config) (list health.List) {
	check := func(block string, t *config.TLS) {
		if err := t.CheckFiles(); err != nil {
			list.Add(health.CertificateFiles.New("the next start would fail, so correct the files of `%s`: %v", block, err))
		}
	}
	check("tls", cfg.TLS)
	if cfg.WebSocket != nil {
		check("websocket { tls }", cfg.WebSocket.TLS)
	}
	if cfg.MQTT != nil {
		check("mqtt { tls }", cfg.MQTT.TLS)
	}
	check("leafnodes { tls }", cfg.LeafNodes.TLS)
	for i := range cfg.LeafNodes.Remotes {
		check("leafnodes { remotes }", cfg.LeafNodes.Remotes[i].TLS)
	}
	if cfg.Operator != nil {
		check("resolver_tls", cfg.Operator.TLS)
	}
	if cfg.Edges != nil {
		check("edges { tls }", cfg.Edges.TLS)
	}
	if cfg.Cluster != nil {
		check("cluster { tls }", cfg.Cluster.TLS)
	}
	if g := cfg.Gateway; g != nil {
		check("gateway { tls }", g.TLS)
		for i := range g.Remotes {
			check("gateway { gateways }", g.Remotes[i].TLS)
		}
	}
	return list
}

// readCertificate returns the first certificate of a PEM file. If it finds none, it returns loaded.
func readCertificate(path string, loaded *x509.Certificate) *x509.Certificate {
	for block, rest := pem.Decode(readRegular(path)); block != nil; block, rest = pem.Decode(rest) {
		if c, err := x509.ParseCertificate(block.Bytes); err == nil {
			return c
		}
	}
	return loaded
}

// readRegular returns a file's content, or nil. It leaves a pipe alone, because reading would wait for a writer.
func readRegular(path string) []byte {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	text, _ := os.ReadFile(path)
	return text
}
