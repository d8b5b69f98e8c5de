// Package page shows people how their edges fare, in a browser: a page of its own files, and
// the data behind it. At a hub it is about all edges, at an edge about that one.
package page

import (
	"bytes"
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"encoding/json"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"path"
	"strings"
	"time"

	"github.com/klauspost/compress/gzhttp"

	"petiole/internal/fleet"
)

// Options say what a page shows, and to whom.
type Options struct {
	// Report returns what there is to tell, judged already. False: the server has no link, and
	// only Report.Hub is about it. It is asked once a second while somebody looks, and what it
	// has returned does not change afterwards.
	Report func() (fleet.Report, bool)
	// Unready returns why there is nothing to tell yet, or no longer; nil if there is. Nil: there
	// always is.
	Unready func() error
	// Login decides who may look; nil: everybody.
	Login Login
	// Local says that only the machine itself can reach the page: nobody has to log in there.
	Local bool
	// Rename, if set, rewrites the commands that advice names, in the page's files and data.
	Rename func([]byte) []byte
	Log    *slog.Logger // nil discards
}

// Handler serves the page.
type Handler struct {
	http.Handler
	Options
	changes  *changeTracker
	sessions *sessions
}

//go:embed files
var files embed.FS

// policy lets the page load its own files and data, and nothing else. Its script makes
// elements and text, never markup.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"form-action 'none'; base-uri 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// New returns the handler of the page, its files and its data at fleet.json. All addresses in it are
// relative, so that it can stand below any path that ends with a slash.
func New(o Options) *Handler {
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	h := &Handler{Options: o, changes: newChangeTracker(o.Report), sessions: newSessions(o.Login, o.Log)}
	mux := http.NewServeMux()
	version := sha256.New()
	entries, _ := files.ReadDir("files") // what is embedded can be read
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
	mux.HandleFunc("GET /login", h.ready(h.sessions.ways))
	mux.HandleFunc("POST /login", h.ready(h.sessions.login))
	mux.HandleFunc("POST /logout", h.sessions.logout)

	compress, err := gzhttp.NewWrapper(gzhttp.MinSize(1000))
	if err != nil {
		panic(err) // the options are constants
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

// Guard puts other fleet data behind the page's login. full answers requests that may see
// the page or have a valid Authorization header; public answers those without credentials.
// Wrong credentials are refused.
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

// visitor reports whether the request needs no login or has a session, and returns its user.
func (h *Handler) visitor(r *http.Request) (user string, ok bool) {
	if h.Login == nil || h.Local && local(r) {
		return "", true
	}
	return h.sessions.visitor(r)
}

// file serves one of the page's files. Browsers keep it, and ask whether it is still the same.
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

// ready has next answer if the server can: what it needs may not be there yet.
func (h *Handler) ready(next http.HandlerFunc) http.HandlerFunc {
	if h.Unready == nil {
		return next
	}
	return func(w http.ResponseWriter, r *http.Request) {
		if err := h.Unready(); err != nil {
			writeJSON(w, http.StatusServiceUnavailable, map[string]string{"error": err.Error()})
			return
		}
		next(w, r)
	}
}

// data answers with what there is to tell, or with what has changed since an earlier answer.
func (h *Handler) data(w http.ResponseWriter, r *http.Request) {
	user, ok := h.visitor(r)
	if !ok {
		writeJSON(w, http.StatusUnauthorized, map[string]string{"error": "log in to see this"})
		return
	}
	d := h.changes.since(r.URL.Query().Get("since"))
	d.User = user
	if h.Rename != nil {
		if text, err := json.Marshal(d); err == nil {
			writeJSON(w, http.StatusOK, json.RawMessage(h.Rename(text)))
			return
		}
	}
	writeJSON(w, http.StatusOK, d)
}

// writeJSON answers with a document that nobody keeps.
func writeJSON(w http.ResponseWriter, status int, doc any) {
	text, err := json.Marshal(doc)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_, _ = w.Write(append(text, '\n')) // who has left needs no answer
}

// local reports whether somebody at this machine asks, by the address that it has for itself. Other
// names may have been pointed there by a foreign page, which could read the answer; and a proxy
// that listens elsewhere asks for others.
func local(r *http.Request) bool {
	if !r.ProtoAtLeast(1, 1) { // no browser speaks HTTP/1.0, but a plain proxy may
		return false
	}
	for _, name := range []string{"Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-Ip"} {
		if r.Header[name] != nil {
			return false
		}
	}
	host := r.Host
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	host = strings.ToLower(strings.Trim(host, "[]"))
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsLoopback() || host == "localhost" || strings.HasSuffix(host, ".localhost")
}
