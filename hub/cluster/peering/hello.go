package peering

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net"

	"petiole/internal/fleet/release"
)

// version is this program's protocol version. oldest is the oldest version that it interoperates
// with.
const (
	version = 2
	oldest  = 2
)

// Hello is the handshake frame, which is the first frame that each end of a connection sends.
type Hello struct {
	// The [Endpoint] sets the following fields, so callers need not.
	Version  int    `json:"version"`
	Oldest   int    `json:"oldest"`
	Block    string `json:"block"` // "cluster" or "gateway"; see Endpoint.Block
	Addr     string `json:"addr,omitempty"`
	User     string `json:"user,omitempty"`
	Password string `json:"password,omitempty"`

	Cluster  string `json:"cluster,omitempty"`
	Name     string `json:"name"`
	ID       string `json:"id"` // the node's id, which is new at each start
	Software string `json:"software,omitempty"`

	// Reached is for gateways only. The dialled node accepts only if it is connected to more than
	// this many nodes of its own cluster, itself included.
	Reached int `json:"reached,omitempty"`

	// The following fields are used only on routes, except for Service.
	Lane         int      `json:"lane,omitempty"`
	Session      string   `json:"session,omitempty"` // a secret chosen by the dialling node, with which further connections of the same session authenticate
	Service      string   `json:"service,omitempty"` // the service that a byte-stream connection is for
	Ticket       string   `json:"ticket,omitempty"`  // identifies a byte-stream connection that the other end has asked this end to dial
	ClientURL    []string `json:"client_urls,omitempty"`
	WebSocketURL []string `json:"websocket_urls,omitempty"`
	Leaving      bool     `json:"leaving,omitempty"`
	Opaque       []byte   `json:"opaque,omitempty"`
}

// Refusal is the response to a handshake frame that is not accepted.
type Refusal struct { //nolint:errname // it is a frame first
	// Code is set for refusals that are expected in normal operation. They are not logged.
	Code string `json:"code,omitempty"`
	// ID and Name identify the refusing node. They are set only with a Code.
	ID   string `json:"id,omitempty"`
	Name string `json:"name,omitempty"`
	Text string `json:"text"`
}

func (r *Refusal) Error() string { return "refused: " + r.Text }

// Refuse returns a refusal with a formatted text.
func Refuse(format string, args ...any) error { return &Refusal{Text: fmt.Sprintf(format, args...)} }

// readHello reads the other end's hello or refusal, and checks that it speaks our protocol.
func (c *Conn) readHello(block string) (*Hello, error) {
	t, content, err := c.in.next()
	if err != nil {
		return nil, err
	}
	if t == typeRefusal {
		r := &Refusal{}
		if err := DecodeJSON(content, r); err != nil {
			return nil, err
		}
		return nil, r
	}
	if t != typeHello {
		return nil, fmt.Errorf("%w: type %d instead of a hello", ErrMalformed, t)
	}
	h := &Hello{}
	switch err := DecodeJSON(content, h); {
	case err != nil:
		return nil, err
	case h.Oldest > version || h.Version < oldest:
		return nil, Refuse("this node speaks versions %d to %d between nodes, the other %d to %d: update the older one", oldest, version, h.Oldest, h.Version)
	case release.TooOld(h.Software):
		return nil, Refuse("node %.80q runs %.40q, and the others need %s or later: install the new package there, and do not run `hub recover`", h.Name, h.Software, release.Oldest)
	case h.Block != block:
		return nil, Refuse("this is the port of `%s { listen }`, not of `%.20s { listen }`: correct the address", block, h.Block)
	case h.ID == "" || h.Name == "":
		return nil, Refuse("the hello is incomplete")
	}
	h.Addr = Reachable(h.Addr, c.Remote())
	return h, nil
}

// Reachable turns a listen address into one that can be dialled. If the listen address names no
// specific host, the host is taken from the address in the argument seen.
func Reachable(listen, seen string) string {
	host, port, err := net.SplitHostPort(listen)
	if err != nil {
		return seen
	}
	if host == "" || net.ParseIP(host).IsUnspecified() {
		host, _, _ = net.SplitHostPort(seen)
	}
	return net.JoinHostPort(host, port)
}

// Token returns a single subject token that stands for a cluster or node. The name itself cannot be
// used, because it may contain dots.
func Token(name string) string {
	sum := sha256.Sum256([]byte(name))
	return base64.RawURLEncoding.EncodeToString(sum[:6])
}
