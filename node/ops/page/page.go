// Package page serves the web page that shows the health of edges: its embedded files, and the data
// that they load. At a hub it shows all edges, and at an edge only that edge.
package page

import (
	"bytes"
	"context"
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/url"
	"path"
	"time"

	"github.com/klauspost/compress/gzhttp"

	"petiole/internal/base/network"
	"petiole/internal/fleet"
	"petiole/node/ops/admin"
)

// Options configure the page's data and its login.
type Options struct {
	// Report returns the current report, with verdicts. It returns false if the server has no link;
	// only Report.Hub is then meaningful. It is called once a second while the page is being
	// viewed. A returned report must not be modified later.
	Report func() (fleet.Report, bool)
	// Inventory is nil unless the server is a hub. region is the visitor's text, and may name another cluster.
	Inventory func(ctx context.Context, region string) Inventory
	// Unready returns an error while the server starts or stops. It may be nil.
	Unready func() error
	// Login decides who may view the page. Nil admits everyone.
	Login Login
	// Reloads counts the changes of the configuration. After each, sessions are rechecked. It may be nil.
	Reloads func() uint64
	// Public lets everyone view the page. Login then serves only Commands, Inventory and the logs of edges.
	Public bool
	// Commands is nil unless the server is a hub. It needs Login.
	Commands *Commands
	// Local is true if the server listens on a loopback address. Requests from this machine then
	// need no login, unless they come through a proxy.
	Local bool
	// Rename, if set, rewrites the command names in the page's files and data, such as "hub" to
	// "petiole-hub".
	Rename func([]byte) []byte
	Log    *slog.Logger // nil discards the log
}

// Handler serves the page.
type Handler struct {
	http.Handler
	Options
	changes  *changeTracker
	sessions *sessions
	calendar calendarCache
}

//go:embed files
var files embed.FS

// policy is the Content-Security-Policy. It lets the page load only its own files and data. The
// page's script creates elements and text nodes, and never parses markup.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"form-action 'none'; base-uri 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// New returns the handler for the page, its files and its data at fleet.json. All URLs in the page
// are relative, so it can be mounted at any path that ends with a slash.
func New(o Options) *Handler {
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	if o.Reloads == nil {
		o.Reloads = func() uint64 { return 0 }
	}
	h := &Handler{Options: o, changes: newChangeTracker(o.Report), sessions: newSessions(o.Login, o.Reloads, o.Log)}
	mux := http.NewServeMux()
	version := sha256.New()
	entries, _ := files.ReadDir("files") // reading embedded files cannot fail
	for _, e := range entries {
		text, _ := files.ReadFile("files/" + e.Name())
		if o.Rename != nil {
			text = o.Rename(text)
		}
		version.Write(text)
		name := e.Name()
		if name == "index.html" {
			name = "{$}"
		}
		mux.Handle("GET /"+name, file(e.Name(), text))
	}
	h.changes.page = hex.EncodeToString(version.Sum(nil)[:8])
	mux.HandleFunc("GET /fleet.json", h.ready(h.data))
	mux.HandleFunc("GET /warnings.json", h.ready(h.warnings))
	if o.Commands != nil {
		mux.HandleFunc("GET /periods.json", h.ready(h.periods))
	}
	if o.Inventory != nil {
		mux.HandleFunc("GET /inventory.json", h.ready(h.inventory))
	}
	mux.HandleFunc("POST "+admin.CommandPath+"{name}", h.ready(h.command))
	mux.HandleFunc("GET /login", h.ready(h.sessions.ways))
	mux.HandleFunc("POST /login", h.ready(h.sessions.login))
	mux.HandleFunc("POST /logout", h.sessions.logout)

	compress, err := gzhttp.NewWrapper(gzhttp.MinSize(1000))
	if err != nil {
		panic(err) // cannot happen, because the options are constants
	}
	serve := compress(http.NewCrossOriginProtection().Handler(mux))
	h.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for name, value := range map[string]string{
			"Content-Security-Policy": policy, "X-Content-Type-Options": "nosniff", "Referrer-Policy": "no-referrer",
			"Cross-Origin-Resource-Policy": "same-origin",
		} {
			w.Header().Set(name, value)
		}
		serve.ServeHTTP(w, r)
	})
	return h
}

// Guard returns a handler that applies the page's login to other data about edges, such as metrics.
// A request that may view the page, or has a valid Authorization header, is passed to the handler
// full. A request without credentials is passed to the handler public. Wrong credentials are
// refused.
func (h *Handler) Guard(full, public http.Handler) http.Handler {
	return h.ready(func(w http.ResponseWriter, r *http.Request) {
		if _, ok := h.visitor(r); ok {
			full.ServeHTTP(w, r)
		} else if c := headerCredentials(r); c == nil {
			public.ServeHTTP(w, r)
		} else if h.sessions.authenticate(w, r, c) != nil {
			full.ServeHTTP(w, r)
		}
	})
}

// visitor reports whether the request needs no login or has a session. v is nil without a session.
func (h *Handler) visitor(r *http.Request) (v *Visitor, ok bool) {
	v = h.sessions.visitor(r)
	return v, v != nil || h.Login == nil || h.Public || h.Local && local(r)
}

// file serves one of the page's files. Browsers cache it, and revalidate it by its ETag.
func file(name string, text []byte) http.Handler {
	sum := sha256.Sum256(text)
	tag := `"` + hex.EncodeToString(sum[:8]) + `"`
	kind := map[string]string{
		".html": "text/html; charset=utf-8", ".css": "text/css; charset=utf-8", ".js": "text/javascript; charset=utf-8", ".svg": "image/svg+xml",
	}[path.Ext(name)]
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", kind)
		w.Header().Set("Cache-Control", "no-cache")
		w.Header().Set("ETag", tag)
		http.ServeContent(w, r, name, time.Time{}, bytes.NewReader(text))
	})
}

// ready wraps next, and responds with 503 instead while the server starts or stops.
func (h *Handler) ready(next http.HandlerFunc) http.HandlerFunc {
	if h.Unready == nil {
		return next
	}
	return func(w http.ResponseWriter, r *http.Request) {
		if err := h.Unready(); err != nil {
			writeError(w, http.StatusServiceUnavailable, err.Error())
			return
		}
		next(w, r)
	}
}

// data responds with the report, or with its changes since an earlier response.
func (h *Handler) data(w http.ResponseWriter, r *http.Request) {
	v, ok := h.visitor(r)
	// The page itself always sends "since". Its Authorization header can only be meant for a proxy.
	if c := headerCredentials(r); !ok && c != nil && !r.URL.Query().Has("since") {
		v = h.sessions.authenticate(w, r, c)
		if v == nil {
			return
		}
	} else if !ok {
		writeError(w, http.StatusUnauthorized, "log in to see this")
		return
	}
	d := h.changes.since(r.URL.Query().Get("since"))
	if v != nil {
		d.User = v.Name
	}
	d.Staff, d.Logs = h.Commands.on() && confidential(r), h.readsLogs(r, v)
	d.Inventory = h.readsInventory(v)
	h.writeRenamed(w, d)
}

// writeRenamed sends d as JSON, after [Options.Rename].
func (h *Handler) writeRenamed(w http.ResponseWriter, d any) {
	if h.Rename != nil {
		if text, err := json.Marshal(d); err == nil {
			writeJSON(w, http.StatusOK, json.RawMessage(h.Rename(text)))
			return
		}
	}
	writeJSON(w, http.StatusOK, d)
}

// writeJSON sends doc as a JSON response that must not be cached.
func writeJSON(w http.ResponseWriter, status int, doc any) {
	text, err := json.Marshal(doc)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_, _ = w.Write(append(text, '\n')) // an error means that the client has gone
}

// local reports whether a request comes from a browser on this machine. The Host header must be a
// loopback name, because a foreign web page could make its own name resolve to this machine (DNS
// rebinding) and read the response. Requests from a proxy do not count as local, because a proxy
// forwards them for remote clients.
func local(r *http.Request) bool {
	if !r.ProtoAtLeast(1, 1) { // treat an HTTP/1.0 request as proxied: no browser uses that version, but a simple proxy may
		return false
	}
	for _, name := range []string{"Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-Ip"} {
		if r.Header[name] != nil {
			return false
		}
	}
	return network.IsLoopback((&url.URL{Host: r.Host}).Hostname())
}
