package node

import (
	"crypto/tls"
	"os"
	"time"

	"github.com/nats-io/jwt/v2"

	"petiole/internal/base/health"
	"petiole/internal/config"
	"petiole/internal/nats/access/certs"
	"petiole/internal/nats/access/secret"
	"petiole/node/ops/admin"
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
	set, cfg := n.Broker.Settings(), n.Config()
	list := expiryList(credentialsExpiry(cfg))
	list.addServed("tls", set.TLS, cfg.TLS)
	if set.WebSocket != nil && cfg.WebSocket != nil {
		list.addServed("websocket { tls }", set.WebSocket.TLS, cfg.WebSocket.TLS)
	}
	if set.MQTT != nil && cfg.MQTT != nil {
		list.addServed("mqtt { tls }", set.MQTT.TLS, cfg.MQTT.TLS)
	}
	for _, b := range cfg.Bridges() {
		list.addLoaded("mqtt { bridges }", b.TLS)
	}
	list.addRenewing("leafnodes { tls }", cfg.LeafNodes.TLS)
	for i := range cfg.LeafNodes.Remotes {
		remote := &cfg.LeafNodes.Remotes[i]
		list.addLoaded("leafnodes { remotes }", remote.TLS)
		if remote.Proxy != nil {
			list.addLoaded("leafnodes { remotes }", remote.Proxy.TLS)
		}
	}
	if cfg.Operator != nil {
		list.addRenewing("resolver_tls", cfg.Operator.TLS)
	}
	if cfg.Uplink != nil {
		list.addAuthorities("hub { tls }", cfg.Uplink.Authorities)
	}
	if cfg.Edges != nil {
		list.addCertFiles("edges { tls }", cfg.Edges.TLS) // its ca_file has no effect
	}
	if cfg.Cluster != nil {
		list.addMutual("cluster { tls }", cfg.Cluster.TLS)
	}
	if g := cfg.Gateway; g != nil {
		list.addMutual("gateway { tls }", g.TLS)
		for i := range g.Remotes {
			list.addMutual("gateway { gateways }", g.Remotes[i].TLS)
		}
	}
	return list
}

// expiryList collects the certificates that the next handshakes will use. The blocks of the configuration differ in
// which files they read again without a reload. Each method ignores a block that is nil.
type expiryList []admin.Expiry

// addLoaded adds a block that reads no file again.
func (l *expiryList) addLoaded(block string, t *config.TLS) {
	if t != nil {
		l.addServed(block, t.Config, t)
	}
}

// addServed adds a listener that shows its present certificates in conf.
func (l *expiryList) addServed(block string, conf *tls.Config, t *config.TLS) {
	if conf == nil || t == nil {
		return
	}
	for _, pair := range resolveTLS(conf).Certificates {
		l.addChain(block, certs.InChain(&pair))
	}
	l.addAuthorities(block, t.Authorities)
}

// addRenewing adds a block that reads its cert_file again, but not its ca_file.
func (l *expiryList) addRenewing(block string, t *config.TLS) {
	if t != nil {
		l.addCertFiles(block, t)
		l.addAuthorities(block, t.Authorities)
	}
}

// addMutual adds a block for connections between hubs, which reads all of its files again.
func (l *expiryList) addMutual(block string, t *config.TLS) {
	if t != nil {
		l.addCertFiles(block, t)
		l.addAuthorities(block, readCertificates(t.CAFile, t.Authorities))
	}
}

// addCertFiles adds the chains that a block's files have now.
func (l *expiryList) addCertFiles(block string, t *config.TLS) {
	if t == nil || t.Config == nil {
		return
	}
	for i, pair := range t.Config.Certificates {
		file := t.CertFile
		if len(t.Certs) > 0 {
			file = t.Certs[i].CertFile
		}
		l.addChain(block, readCertificates(file, certs.InChain(&pair)))
	}
}

func (l *expiryList) addChain(block string, chain []certs.Validity) {
	*l = append(*l, admin.ChainExpiries(block, chain)...)
}

func (l *expiryList) addAuthorities(block string, authorities []certs.Validity) {
	*l = append(*l, admin.AuthorityExpiries(block, authorities, time.Now())...)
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
	for _, b := range cfg.Bridges() {
		check("mqtt { bridges }", b.TLS)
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

// readCertificates lists the certificates of a PEM file. If it finds none, it returns loaded.
func readCertificates(path string, loaded []certs.Validity) []certs.Validity {
	if list := certs.InPEM(readRegular(path)); len(list) > 0 {
		return list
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
