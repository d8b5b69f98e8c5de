package node

import (
	"bytes"
	"crypto/tls"
	"log/slog"
	"slices"

	"petiole/internal/config"
	"petiole/internal/nats/access/certs"
)

// currentTLS returns the TLS configuration for clients, with the current certificates.
func (n *Node) currentTLS() *tls.Config { return resolveTLS(n.tls.Load()) }

// resolveTLS returns the TLS configuration that a new connection would get now. conf must come from
// renewingTLS.
func resolveTLS(conf *tls.Config) *tls.Config {
	if conf.GetConfigForClient != nil {
		if now, _ := conf.GetConfigForClient(nil); now != nil { // the callback of renewingTLS never fails
			return now
		}
	}
	return conf
}

// renewingTLS returns a listener's TLS configuration that reloads certificates when their files
// change. Existing connections keep their certificates.
func renewingTLS(t *config.TLS, log *slog.Logger) *tls.Config {
	if t == nil || t.Config == nil {
		return nil
	}
	pairs := t.Certs
	if len(pairs) == 0 {
		pairs = []config.KeyPair{{CertFile: t.CertFile, KeyFile: t.KeyFile}}
	}
	var files []*certs.File
	for _, p := range pairs {
		f, err := certs.Load(p.CertFile, p.KeyFile, func(err error) {
			if err != nil {
				log.Error("cannot reload the certificate for clients", "error", err)
				return
			}
			log.Info("the certificate for clients has changed and was reloaded", "cert_file", p.CertFile)
		})
		if err != nil { // the files are probably being replaced; a configuration reload reads them again
			log.Warn("a change of the certificate for clients needs a reload", "error", err)
			return t.Config
		}
		files = append(files, f)
	}
	conf := t.Config.Clone()
	conf.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		now, changed := make([]tls.Certificate, len(files)), false
		for i, f := range files {
			now[i] = *f.Get()
			changed = changed || i >= len(t.Config.Certificates) || !sameChain(now[i], t.Config.Certificates[i])
		}
		if !changed {
			return nil, nil // nil makes crypto/tls keep using conf
		}
		next := t.Config.Clone()
		next.Certificates = now
		return next, nil
	}
	return conf
}

// sameChain reports whether two certificates and their intermediates are equal.
func sameChain(a, b tls.Certificate) bool {
	return slices.EqualFunc(a.Certificate, b.Certificate, bytes.Equal)
}

// renewedBlocks names the TLS blocks whose files have new contents. It covers only the blocks whose
// other changes need a restart; [settings] finds the rest. Those blocks must be equal otherwise.
func renewedBlocks(cur, next *config.Config) (keys []string) {
	compare := func(key string, a, b *config.TLS) {
		if a != nil && (a.Digest != b.Digest || a.Config != nil && !slices.EqualFunc(a.Config.Certificates, b.Config.Certificates, sameChain)) {
			keys = append(keys, key)
		}
	}
	if cur.Cluster != nil {
		compare("cluster.tls", cur.Cluster.TLS, next.Cluster.TLS)
	}
	if cur.Gateway != nil {
		compare("gateway.tls", cur.Gateway.TLS, next.Gateway.TLS)
		for i, remote := range cur.Gateway.Remotes {
			compare("gateway.gateways.tls", remote.TLS, next.Gateway.Remotes[i].TLS)
		}
	}
	if cur.Operator != nil {
		compare("resolver_tls", cur.Operator.TLS, next.Operator.TLS)
	}
	return slices.Compact(keys)
}

// resolverTLS returns the TLS configuration for an account server. New connections present the current
// certificate. t may be nil.
func resolverTLS(t *config.TLS, log *slog.Logger) *tls.Config {
	if t == nil {
		return nil
	}
	if t.CertFile == "" {
		return t.Config
	}
	f, err := certs.Load(t.CertFile, t.KeyFile, func(err error) {
		if err != nil {
			log.Error("cannot reload the certificate for the account server", "error", err)
		}
	})
	if err != nil { // the files are probably being replaced
		log.Warn("a change of the certificate for the account server needs a restart", "error", err)
		return t.Config
	}
	conf := t.Config.Clone()
	conf.GetClientCertificate = func(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
		if c := f.Get(); request.SupportsCertificate(c) == nil {
			return c, nil
		}
		return &tls.Certificate{}, nil // none, as crypto/tls would choose
	}
	return conf
}
