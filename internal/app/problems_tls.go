package app

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"time"

	"petiole/internal/config"
	"petiole/internal/ops/admin"
)

// certificateProblems lists the node's certificates that have expired or are not valid yet. Open
// connections hide that until their next handshake.
func (n *Node) certificateProblems() (list []admin.Trouble) {
	check := func(block string, c *x509.Certificate) {
		var what string
		switch now := time.Now(); {
		case c == nil:
			return
		case now.After(c.NotAfter):
			what = "expired on " + c.NotAfter.UTC().Format(time.DateOnly) + ": renew it"
		case now.Before(c.NotBefore):
			what = "is not valid before " + c.NotBefore.UTC().Format(time.RFC3339) + ": replace it"
		default:
			return
		}
		list = append(list, admin.Trouble{Text: fmt.Sprintf("new connections may refuse the certificate of `%s`, which %s, or correct this machine's clock", block, what)})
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
func renewalProblems(cfg *config.Config) (list []admin.Trouble) {
	check := func(block string, t *config.TLS) {
		if err := t.CheckFiles(); err != nil {
			list = append(list, admin.Trouble{Text: fmt.Sprintf("the next start would fail, so correct the files of `%s`: %v", block, err)})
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
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return loaded
	}
	text, _ := os.ReadFile(path) // an unreadable file has no certificate
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if c, err := x509.ParseCertificate(block.Bytes); err == nil {
			return c
		}
	}
	return loaded
}
