// Package callout implements the messages of nats-server's auth callout. It builds the signed
// request that describes a login. It validates the signed response, which names the client's user
// or denies the login. The package does no I/O.
package callout

import (
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nkeys"
)

// Subject is where requests go, in the account of the service.
const Subject = "$SYS.REQ.USER.AUTH"

const (
	audience   = "nats-authorization-request" // the value of the JWT audience claim in authorization requests
	xkeyHeader = "Nats-Server-Xkey"           // the header that carries the public encryption key of the server that encrypted a request
)

// Service describes an authorization service and the keys that it may use.
type Service struct {
	// Issuer is the public account key that signs responses. In operator mode it is the service's
	// account, and otherwise the configured issuer.
	Issuer string
	// XKey is the service's public encryption key. If it is empty, requests are not encrypted.
	XKey string

	// Operator is set in operator mode, where accounts are identified by their keys and sign their
	// own users.
	Operator bool
	// SigningKeys may sign for Issuer; in operator mode only.
	SigningKeys []string
	// Accounts lists the accounts besides Issuer that users may be put into, or holds only
	// [jwt.AnyAccount]. It applies in operator mode only.
	Accounts []string
}

// Server holds the identity and keys with which a server makes requests.
type Server struct {
	id        jwt.ServerID
	sign, box nkeys.KeyPair
}

// NewServer returns a Server with the given identity, which signs with key, a server nkey.
func NewServer(id jwt.ServerID, key nkeys.KeyPair) (*Server, error) {
	var err error
	if id.ID, err = key.PublicKey(); err != nil {
		return nil, fmt.Errorf("key for authorization requests: %w", err)
	}
	box, err := nkeys.CreateCurveKeys(nkeys.AlgX25519)
	if err != nil {
		return nil, fmt.Errorf("make a key for encrypted authorization requests: %w", err)
	}
	return &Server{id: id, sign: key, box: box}, nil
}

// Login describes a client and its credentials.
type Login struct {
	Client  jwt.ClientInformation
	Connect jwt.ConnectOptions
	TLS     *jwt.ClientTLS // nil without TLS
}

// Request is an authorization request, with the state needed to validate its response.
type Request struct {
	Header []byte // raw header block; nil: none
	Data   []byte

	server  *Server
	service Service
	// user is a public key generated for this request. The response must name it, so a response
	// cannot be replayed or used for another client.
	user string
}

// Ask builds the authorization request for a login. The parameter until is the time at which the
// request expires.
func (s *Server) Ask(to Service, login Login, until time.Time) (*Request, error) {
	pair, err := nkeys.CreateUser(nkeys.AlgEd25519)
	if err != nil {
		return nil, fmt.Errorf("make a key for the client: %w", err)
	}
	r := &Request{server: s, service: to}
	if r.user, err = pair.PublicKey(); err != nil {
		return nil, fmt.Errorf("make a key for the client: %w", err)
	}
	pair.Wipe() // only the public key is needed
	claims := jwt.NewAuthorizationRequestClaims(to.Issuer)
	if claims == nil {
		return nil, errors.New("no issuer for authorization requests")
	}
	claims.Audience, claims.Expires = audience, until.Unix()
	claims.UserNkey, claims.Server = r.user, s.id
	claims.ClientInformation, claims.ConnectOptions, claims.TLS = login.Client, login.Connect, login.TLS
	if to.XKey != "" {
		if !nkeys.IsValidPublicCurveKey(to.XKey) {
			return nil, fmt.Errorf("encrypt the authorization request: %q is not a public xkey (X...)", to.XKey)
		}
		if claims.Server.XKey, err = s.box.PublicKey(); err != nil {
			return nil, fmt.Errorf("key for encrypted authorization requests: %w", err)
		}
		r.Header = []byte("NATS/1.0\r\n" + xkeyHeader + ": " + claims.Server.XKey + "\r\n\r\n")
	}
	text, err := claims.Encode(s.sign)
	if err != nil {
		return nil, fmt.Errorf("sign the authorization request: %w", err)
	}
	r.Data = []byte(text)
	if to.XKey != "" {
		if r.Data, err = s.box.Seal(r.Data, to.XKey); err != nil {
			return nil, fmt.Errorf("encrypt the authorization request for xkey %s: %w", to.XKey, err)
		}
	}
	return r, nil
}
