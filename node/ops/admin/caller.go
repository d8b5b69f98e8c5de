package admin

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
)

// Caller identifies the sender of a command. Fields that are unknown are empty.
type Caller struct {
	User    string `json:"user,omitempty"`    // the login of a remote caller, or the name of UID
	Address string `json:"address,omitempty"` // the IP address of a remote caller
	UID     string `json:"uid,omitempty"`     // the socket's peer, as the kernel reports it
	// Sudo is the caller's SUDO_USER. It is only a claim: any process can set that variable.
	Sudo string `json:"claimed_sudo_user,omitempty"`
}

// Role is what a remote caller may do. Each role includes the lower ones.
type Role int

// The roles. The zero value permits nothing.
const (
	Viewer Role = iota + 1 // reads
	Admin                  // also changes
)

// LogsCommand returns the log of an edge. The page sends it to a hub.
const LogsCommand = "edge-logs"

// FleetDiffCommand is the hub's command that compares a fleet file with the plans.
const FleetDiffCommand = "fleet-diff"

type callerKey struct{}

// WithCaller returns the context for a command that c has sent.
func WithCaller(ctx context.Context, c Caller) context.Context {
	return context.WithValue(ctx, callerKey{}, c)
}

// CallerOf returns the sender of the command that has this context.
func CallerOf(ctx context.Context) Caller {
	c, _ := ctx.Value(callerKey{}).(Caller)
	return c
}

const (
	sudoHeader = "Petiole-Sudo-User" // carries Caller.Sudo, with URL escapes
	maxSudo    = 64                  // bytes
)

// withPeer returns the context for a connection to the socket.
func withPeer(ctx context.Context, conn net.Conn) context.Context {
	return WithCaller(ctx, Caller{UID: peerUID(conn)})
}

// socketCaller returns the sender of a request on the socket.
func socketCaller(r *http.Request) Caller {
	c := CallerOf(r.Context())
	claim, _ := url.QueryUnescape(r.Header.Get(sudoHeader)) // a malformed claim counts as none
	c.Sudo = claim[:min(len(claim), maxSudo)]
	return c
}

// Login names the caller in a signature.
func (c Caller) Login() string {
	name := c.User
	if name == "" && c.UID != "" {
		name = "uid " + c.UID
	}
	if c.Sudo != "" {
		name += fmt.Sprintf(" (sudo by %.64s)", strings.ToValidUTF8(c.Sudo, "?"))
	}
	return cmp.Or(name, "unknown")
}
