package leafnode

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/wire"
)

// protocolLevel keeps the peer from continuing message traces over the connection, which level 3
// would promise.
const protocolLevel = 1

// info is the argument of INFO.
type info struct {
	ID          string `json:"server_id"`
	Name        string `json:"server_name"`
	Version     string `json:"version"`
	Proto       int    `json:"proto"`
	Headers     bool   `json:"headers"`
	Auth        bool   `json:"auth_required,omitempty"`
	TLS         bool   `json:"tls_required,omitempty"`
	TLSVerify   bool   `json:"tls_verify,omitempty"`
	MaxPayload  int    `json:"max_payload"`
	JetStream   bool   `json:"jetstream,omitempty"`
	APILevel    int    `json:"api_lvl,omitempty"`
	ClientID    uint64 `json:"client_id,omitempty"`
	Nonce       string `json:"nonce,omitempty"`
	Cluster     string `json:"cluster,omitempty"`
	Domain      string `json:"domain,omitempty"`
	Compression string `json:"compression,omitempty"`
	// URLs must not be null, or nats-server 2.10 takes the port for that of clients.
	URLs []string `json:"leafnode_urls"`

	Origins bool `json:"petiole_origins,omitempty"` // see notRequest and markedGroup

	InfoOnConnect bool `json:"info_on_connect,omitempty"` // the acceptor answers CONNECT with INFO

	// These fields are set in the answer to CONNECT.
	Connected bool             `json:"connect_info,omitempty"`
	Account   string           `json:"remote_account,omitempty"`
	System    bool             `json:"acc_is_sys,omitempty"`
	Import    guard.Permission `json:"import,omitzero"` // what the solicitor may subscribe to
	Export    guard.Permission `json:"export,omitzero"` // what the solicitor may publish
}

// connect is the argument of CONNECT.
type connect struct {
	User  string `json:"user,omitempty"`
	Pass  string `json:"pass,omitempty"`
	Token string `json:"auth_token,omitempty"`
	NKey  string `json:"nkey,omitempty"`
	JWT   string `json:"jwt,omitempty"`
	Sig   string `json:"sig,omitempty"`

	ID          string   `json:"server_id,omitempty"`
	Name        string   `json:"name,omitempty"`
	Version     string   `json:"version,omitempty"`
	Proto       int      `json:"protocol,omitempty"`
	Cluster     string   `json:"cluster,omitempty"`
	Domain      string   `json:"domain,omitempty"`
	Account     string   `json:"remote_account,omitempty"`
	Hub         bool     `json:"is_hub,omitempty"`
	Headers     bool     `json:"headers,omitempty"`
	JetStream   bool     `json:"jetstream,omitempty"`
	Deny        []string `json:"deny_pub,omitempty"` // the solicitor's deny_imports
	Isolate     bool     `json:"isolate,omitempty"`
	Compression string   `json:"compress_mode,omitempty"`
	Origins     bool     `json:"petiole_origins,omitempty"` // see notRequest and markedGroup

	// Only callers that have come to the wrong port set these.
	Lang    string `json:"lang,omitempty"`
	Gateway string `json:"gateway,omitempty"`
}

// notRequest marks a message that no client has published by its own permissions. The protocol has no
// field for that, so it takes the place of a queue group: nats-server's own, which has no members here.
// It is sent only to a peer that has set Origins.
const notRequest = "_sys_"

// Texts in -ERR that nats-server looks for.
const (
	textLoop        = "Loop detected"
	textSameCluster = "remote leafnode has same cluster name"
	textMinVersion  = "connection rejected since minimum version required is"
	textViolation   = "Permissions Violation"
)

// refusal is a reason for closing that the peer gets in -ERR.
type refusal struct {
	text  string
	cause error // what the log adds; may be nil
}

func (r *refusal) Error() string {
	if r.cause == nil {
		return r.text
	}
	return r.text + ": " + r.cause.Error()
}

func (r *refusal) Unwrap() error { return r.cause }

// farewell returns the line that tells the peer why the connection ends, or nil.
func farewell(why error) []byte {
	var text string
	if r, ok := errors.AsType[*refusal](why); ok {
		text = r.text
	} else if e, ok := errors.AsType[*wire.Error](why); ok && e != wire.ErrSlowConsumer {
		text = e.Error()
	} else {
		return nil
	}
	return []byte("-ERR '" + strings.NewReplacer("\r", " ", "\n", " ").Replace(text) + "'\r\n")
}

// peerError is the text of the peer's -ERR.
type peerError string

func newPeerError(arg []byte) peerError {
	return peerError(strings.Trim(string(arg[:min(len(arg), 512)]), "'"))
}

func (e peerError) Error() string { return "the peer reports " + strconv.Quote(string(e)) }

// ErrAccountFull refuses a leaf node because its account has as many as it may have.
var ErrAccountFull error = &refusal{wire.ErrMaxAccountConn.Error(), errors.New("the account has reached max_leafnodes")}

// Reasons for which a connection ends.
var (
	errSlowDeadline = fmt.Errorf("%w: the peer read nothing within write_deadline", wire.ErrSlowConsumer)
	errSlowPending  = fmt.Errorf("%w: more than max_pending bytes wait for the peer; deny subjects that it does not need, or raise max_pending", wire.ErrSlowConsumer)
	errLoop         = errors.New("two paths lead to the same server; remove one of the remotes")
	errReconfigured = errors.New("the configuration has changed")
	errWrongPort    = errors.New("this is not a port for leaf nodes; use the one in the peer's `leafnodes { listen }`, usually 7422")
	errReplaced     = &refusal{text: "Duplicate Remote LeafNode Connection"}
	errTooManySubs  = &refusal{wire.ErrMaxSubs.Error(), fmt.Errorf("the peer has more than %d subscriptions", maxSubs)}
)

// version holds the major, minor and patch number of a nats-server.
type version [3]int

// parseVersion ignores a suffix such as "-RC.1".
func parseVersion(s string) (v version, ok bool) {
	_, err := fmt.Sscanf(strings.TrimPrefix(s, "v"), "%d.%d.%d", &v[0], &v[1], &v[2])
	return v, err == nil
}
