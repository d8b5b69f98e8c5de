package caller

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"

	"github.com/nats-io/jwt/v2"

	"petiole/internal/nats/access/callout"
	"petiole/internal/nats/access/secret"
	"petiole/internal/nats/broker"
)

// Describe returns the description of a login for the service. listed is the configured user that
// the client matches, or nil.
func Describe(l *broker.Login, listed *broker.User) callout.Login {
	as := callout.Login{
		Client: jwt.ClientInformation{Host: l.IP, ID: l.ID, Name: l.Name, Kind: "Client", Type: l.Type(), MQTT: l.MQTTClient},
		Connect: jwt.ConnectOptions{
			JWT: l.JWT, Nkey: l.NKey, SignedNonce: l.Signature, Token: l.Token, Username: l.User, Password: l.Password,
			Name: l.Name, Lang: l.Lang, Version: l.Version, Protocol: l.Protocol,
		},
		TLS: describeTLS(l.TLS()),
	}
	// An edge on the link has the same connection type, but no ID, and is described as a client.
	if l.ConnType == broker.ConnLeafWS || l.ConnType == broker.ConnEdge && l.ID != 0 {
		as.Client.Kind, as.Client.Type = "Leafnode", ""
	}
	// If the client sent neither a user name nor an nkey, give the service the name of the
	// configured user that it matches: no_auth_user, or the user that its certificate names.
	if c := &as.Connect; listed != nil && c.Username == "" && c.Nkey == "" {
		c.Username, c.Nkey = listed.Name, listed.NKey
		if c.Password == "" && !secret.IsHash(listed.Password) {
			c.Password = listed.Password
		}
	}
	as.Client.User = displayName(&as.Connect)
	if l.Signature != "" {
		as.Client.Nonce = l.Nonce
	}
	return as
}

// tokenName is shown for a client that has only a token.
const tokenName = "[REDACTED]"

// displayName returns the name shown for a client with these credentials.
func displayName(c *jwt.ConnectOptions) string {
	name := cmp.Or(c.Nkey, c.Username)
	if name == "" && c.Token != "" {
		return tokenName
	}
	return name
}

func describeTLS(state *tls.ConnectionState) *jwt.ClientTLS {
	if state == nil {
		return nil
	}
	said := &jwt.ClientTLS{Version: tlsVersions[state.Version], Cipher: tls.CipherSuiteName(state.CipherSuite)}
	for _, chain := range state.VerifiedChains {
		said.VerifiedChains = append(said.VerifiedChains, encoded(chain))
	}
	if len(said.VerifiedChains) == 0 {
		said.Certs = encoded(state.PeerCertificates)
	}
	return said
}

var tlsVersions = map[uint16]string{tls.VersionTLS12: "1.2", tls.VersionTLS13: "1.3"}

func encoded(certs []*x509.Certificate) jwt.StringList {
	var list jwt.StringList
	for _, cert := range certs {
		list = append(list, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Raw})))
	}
	return list
}
