package page

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"petiole/internal/fleet"
	"petiole/node/ops/admin"
)

// Commands opens some admin commands to a hub's admins and viewers.
type Commands struct {
	// On reports whether the configuration names any admin or viewer.
	On func() bool
	// Roles has the lowest role that may send each command. All other commands are refused.
	Roles map[string]admin.Role
	Run   admin.Command
}

const (
	uploadTimeout = 10 * time.Minute // for a request that may have a fleet file or a piece of a release
	maxQuery      = 512 << 10        // maximum size of a viewer's other requests in bytes
)

func (c *Commands) on() bool { return c != nil && c.On() }

// permit returns an error unless v may send the named command now.
func (c *Commands) permit(v *Visitor, name string) error {
	switch has, needs := v.role(), c.Roles[name]; {
	case has == 0:
		return fmt.Errorf("%q is neither among the hub's `edges { admins }` nor among its `viewers`", v.Name)
	case needs == 0:
		return fmt.Errorf("this hub takes the command %.64q only on its own machine, or is too old to know it", name)
	case has < needs:
		return fmt.Errorf("%q is a viewer, and may change nothing: ask one of the hub's `edges { admins }`", v.Name)
	}
	return nil
}

// command runs an admin command for `hub edges --hub`. Only the Authorization header counts, whatever
// the page itself demands. A foreign site can make a browser send a cookie or use loopback. It cannot
// make it send that header, because no response here asks a browser to remember a password.
func (h *Handler) command(w http.ResponseWriter, r *http.Request) {
	c := headerCredentials(r)
	switch {
	case !h.Commands.on():
		writeError(w, http.StatusNotFound, "this server takes no commands over HTTP: a hub needs `edges { admins }` or `edges { viewers }` in its configuration")
	case r.Header["Origin"] != nil || r.Header.Get("Content-Type") != "application/json":
		writeError(w, http.StatusForbidden, "a command must be application/json, and cannot come from a browser")
	case !confidential(r):
		writeError(w, http.StatusForbidden, "commands from other machines need HTTPS: give the hub an https_port, or let a proxy on its machine terminate TLS and set X-Forwarded-Proto: https")
	case c == nil:
		writeError(w, http.StatusUnauthorized, "a command needs user and password in the Authorization header")
	default:
		c.Staff = true
		if v := h.sessions.authenticate(w, r, c); v != nil {
			h.runCommand(w, r, v, admin.Caller{User: v.Name, Address: c.IP})
		}
	}
}

func (h *Handler) runCommand(w http.ResponseWriter, r *http.Request, v *Visitor, by admin.Caller) {
	if err := h.Commands.permit(v, r.PathValue("name")); err != nil {
		h.Log.Warn("remote command refused", "ip", by.Address, "reason", err)
		writeError(w, http.StatusForbidden, err.Error())
		return
	}
	if v.role() == admin.Admin || strings.HasPrefix(r.PathValue("name"), admin.FleetDiffCommand) { // the name may end in a release
		_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(uploadTimeout)) // otherwise the usual deadline stays
	} else {
		r.Body = http.MaxBytesReader(w, r.Body, maxQuery)
	}
	w.Header().Set("Cache-Control", "no-store")
	admin.ServeCommand(w, r, by, h.Log, func(ctx context.Context, name string, request []byte) (any, error) {
		if err := h.Commands.permit(v, name); err != nil { // a reload may have withdrawn the role while the request arrived
			return nil, err
		}
		return h.Commands.Run(ctx, name, request)
	})
}

// warnings responds with an edge's kept warnings. A log covers all accounts of a shop, so the right to
// view the page does not suffice.
func (h *Handler) warnings(w http.ResponseWriter, r *http.Request) {
	v, _ := h.visitor(r)
	if c := headerCredentials(r); v == nil && c != nil && h.Commands.on() && confidential(r) {
		c.Staff = true
		v = h.sessions.authenticate(w, r, c)
		if v == nil {
			return
		}
	}
	if !h.readsLogs(r, v) {
		writeError(w, http.StatusForbidden, "only the hub's admins and viewers may read the logs of edges, over HTTPS or loopback")
		return
	}
	request, _ := json.Marshal(fleet.LogRequest{Edge: r.URL.Query().Get("edge"), Kept: true}) // cannot fail
	answer, err := h.Commands.Run(r.Context(), admin.LogsCommand, request)
	if err != nil {
		writeError(w, http.StatusUnprocessableEntity, err.Error())
		return
	}
	writeJSON(w, http.StatusOK, answer)
}

// readsLogs reports whether v, which may be nil, may read kept warnings with this request.
func (h *Handler) readsLogs(r *http.Request, v *Visitor) bool {
	return v != nil && h.Commands.on() && confidential(r) && h.Commands.permit(v, admin.LogsCommand) == nil
}

// confidential reports whether a request has crossed no network in plain text. Only a proxy on this
// machine is trusted to say that it has terminated TLS.
func confidential(r *http.Request) bool {
	if r.TLS != nil {
		return true
	}
	peer, err := netip.ParseAddrPort(r.RemoteAddr)
	return err == nil && peer.Addr().IsLoopback() && (local(r) || r.Header.Get("X-Forwarded-Proto") == "https")
}

func writeError(w http.ResponseWriter, status int, text string) {
	writeJSON(w, status, map[string]string{"error": text})
}
