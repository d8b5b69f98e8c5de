// Package web is the HTTP listener for monitoring tools and browsers. It serves nats-server's
// monitoring endpoints with the same parameters and documents, and the handlers that the caller
// adds. It runs only if the configuration names a port.
package web

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/net/netutil"

	"petiole/internal/base/health"
	"petiole/internal/base/network"
	"petiole/internal/fleet"
	"petiole/internal/nats/broker"
	"petiole/node/ops/monitor"
)

const (
	headerTimeout = 5 * time.Second
	readTimeout   = 10 * time.Second
	writeTimeout  = time.Minute // enough for a long list of clients or streams over a slow network
	idleTimeout   = time.Minute
	maxHeader     = 16 << 10
	// maxConns limits concurrent connections, to leave file descriptors for other uses. Further
	// connections wait until [idleConns] has closed one.
	maxConns = 128
)

// Options configure a [Server]. Addr, Documents and Log are required.
type Options struct {
	Addr     string             // host:port; port 0 lets the system choose
	Network  network.Network    // nil: the system's
	TLS      func() *tls.Config // called for each connection; nil: plain HTTP
	BasePath string             // prefix of all paths, without a trailing slash; may be empty
	// Documents returns the source of nats-server's monitoring documents. It returns an error while
	// the program starts or stops.
	Documents func() (*monitor.Documents, error)
	// Metrics serves /metrics. It may be nil.
	Metrics http.Handler
	// Fleet returns the health of the edges for /healthz/exports, or false if there is no link. It
	// may be nil.
	Fleet func() (fleet.Report, bool)
	// LinkProblems lists what is wrong with the link's set-up, for /healthz/exports. It may be nil.
	LinkProblems func() health.List
	// Conditions returns those of the status, for /healthz/all. It may be nil.
	Conditions func() health.List
	// Guard returns a handler that passes requests with a valid login to full, whose response names
	// the edges. Requests that need a login and have no credentials go to public. If Guard is nil,
	// no login is needed.
	Guard func(full, public http.Handler) http.Handler
	// PrivateMetrics reports whether even the reduced metrics need Guard's login. It may be nil.
	PrivateMetrics func() bool
	// AnyOrigin lets web pages of any origin read nats-server's documents, as that server does.
	AnyOrigin bool
	// Page serves all paths other than the endpoints. If it is nil, / lists the endpoints.
	Page    http.Handler
	Program string // the program's name, which is shown in the list of endpoints
	Version string
	Log     *slog.Logger
}

// Server serves HTTP until it is closed.
type Server struct {
	o        Options
	ln       net.Listener
	http     *http.Server
	requests map[string]*atomic.Uint64 // number of requests to each endpoint
	done     chan struct{}
}

// Start listens on o.Addr and serves in the background.
func Start(o Options) (*Server, error) {
	ln, err := network.Or(o.Network).Listen(o.Addr)
	if err != nil {
		return nil, err
	}
	s := &Server{o: o, ln: ln, requests: make(map[string]*atomic.Uint64), done: make(chan struct{})}
	s.http = &http.Server{
		Handler: s.handler(), ErrorLog: slog.NewLogLogger(o.Log.Handler(), slog.LevelDebug),
		ReadHeaderTimeout: headerTimeout, ReadTimeout: readTimeout, WriteTimeout: writeTimeout, IdleTimeout: idleTimeout, MaxHeaderBytes: maxHeader,
		ConnState: newIdleConns(maxConns).track,
	}
	served := netutil.LimitListener(ln, maxConns)
	if o.TLS != nil {
		served = tls.NewListener(served, &tls.Config{
			MinVersion: tls.VersionTLS12, GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return o.TLS(), nil },
		})
	}
	go func() {
		defer close(s.done)
		if err := s.http.Serve(served); !errors.Is(err, http.ErrServerClosed) {
			o.Log.Error("the HTTP listener has failed; restart the program", "error", err)
		}
	}()
	return s, nil
}

// URL returns the URL at which this machine reaches the server, including the base path.
func (s *Server) URL() string {
	scheme := "http://"
	if s.o.TLS != nil {
		scheme = "https://"
	}
	return scheme + broker.DialAddr(s.ln.Addr().String()) + s.o.BasePath
}

// Addr returns the address that the server is bound to.
func (s *Server) Addr() net.Addr { return s.ln.Addr() }

// Requests returns the number of requests so far, by endpoint.
func (s *Server) Requests() map[string]uint64 {
	all := make(map[string]uint64)
	for path, n := range s.requests {
		if n := n.Load(); n > 0 {
			all[path] = n
		}
	}
	return all
}

// Close stops the server. Responses in progress may continue until ctx ends.
func (s *Server) Close(ctx context.Context) {
	if s.http.Shutdown(ctx) != nil {
		_ = s.http.Close()
	}
	<-s.done
}

// handler serves all paths below the base path.
func (s *Server) handler() http.Handler {
	mux := http.NewServeMux()
	count := func(path string, h http.HandlerFunc) http.HandlerFunc {
		n := new(atomic.Uint64)
		s.requests[path] = n
		return func(w http.ResponseWriter, r *http.Request) {
			n.Add(1)
			h(w, r)
		}
	}
	for path, e := range endpoints {
		answer := func(w http.ResponseWriter, r *http.Request) { s.answer(w, r, &e) }
		h := count(path, s.private(http.HandlerFunc(answer)).ServeHTTP)
		mux.HandleFunc(path, h)
		if path == "/subsz" {
			mux.HandleFunc("/subscriptionsz", h) // an older name of /subsz
		}
	}
	mux.HandleFunc("/healthz", count("/healthz", s.health))
	mux.Handle("/healthz/exports", s.guarded(s.exports))
	if s.o.Conditions != nil {
		mux.Handle("/healthz/all", s.guarded(s.all))
	}
	if s.o.Metrics != nil {
		mux.HandleFunc("/metrics", s.metrics)
	}
	if s.o.Page != nil {
		mux.Handle("/", s.o.Page)
	} else {
		mux.HandleFunc("/{$}", count("/", s.index))
	}
	base := s.o.BasePath
	if base == "" {
		return mux
	}
	inside := http.StripPrefix(base, mux)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == base:
			http.Redirect(w, r, base+"/", http.StatusMovedPermanently)
		case strings.HasPrefix(r.URL.Path, base+"/"):
			inside.ServeHTTP(w, r)
		default:
			http.NotFound(w, r)
		}
	})
}

// private puts a handler behind the page's login.
func (s *Server) private(h http.Handler) http.Handler {
	if s.o.Guard == nil {
		return h
	}
	return s.o.Guard(h, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		demandLogin(w, "monitoring needs a login here: send the page's user and password, or set `http_login: never` and restart")
	}))
}

func demandLogin(w http.ResponseWriter, why string) {
	w.Header().Set("WWW-Authenticate", `Basic realm="petiole", charset="UTF-8"`)
	http.Error(w, why, http.StatusUnauthorized)
}

func (s *Server) metrics(w http.ResponseWriter, r *http.Request) {
	h := s.o.Metrics
	if s.o.PrivateMetrics != nil && s.o.PrivateMetrics() {
		h = s.private(h)
	}
	h.ServeHTTP(w, r)
}

// index lists the endpoints.
func (s *Server) index(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	fmt.Fprintf(w, "<!DOCTYPE html>\n<html lang=en><meta name=viewport content=\"width=device-width\"><title>Petiole %[1]s</title>\n<h1>Petiole %[1]s</h1>\n<p>Version %[2]s\n<ul>\n", s.o.Program, s.o.Version)
	for _, l := range links {
		fmt.Fprintf(w, "<li><a href=%s>%s</a>\n", l.path, l.what)
	}
	fmt.Fprint(w, "</ul>\n")
}

// links are the entries of the index.
var links = []struct{ path, what string }{
	{"varz", "Server"},
	{"jsz", "JetStream"},
	{"connz", "Connections"},
	{"accountz", "Accounts"},
	{"accstatz", "Accounts' counters"},
	{"subsz", "Subscriptions"},
	{"healthz", "Health"},
	{"healthz/all", "All problems"},
	{"healthz/exports", "Exports"},
	{"metrics", "Metrics for Prometheus"},
}
