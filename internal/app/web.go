package app

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"strconv"
	"time"

	"petiole/internal/config"
	"petiole/internal/monitor"
	"petiole/internal/web"
	"petiole/internal/web/metrics"
)

// httpTimeout is how long answers that are under way may take when the program stops.
const httpTimeout = time.Second

// serveHTTP begins to answer over HTTP, if the configuration says so: while the store is
// read whoever asks is told that.
func (n *Node) serveHTTP(cfg *config.Config) error {
	if !cfg.HTTP.On() {
		return nil
	}
	host, port, setting := httpHost(cfg), cfg.HTTP.Port, "-m"
	page := n.page(cfg)
	o := web.Options{
		BasePath: cfg.HTTP.BasePath, Log: n.Log, Program: n.program.Program.String(), Version: Version,
		Page: page, Guard: page.Guard, Metrics: page.Guard(n.metrics(false), n.metrics(true)), Fleet: n.Fleet,
		Documents: func() (*monitor.Documents, error) {
			if err := n.unready(); err != nil {
				return nil, err
			}
			return n.docs.Load(), nil
		},
	}
	if cfg.HTTP.TLSPort != 0 {
		port, setting = cfg.HTTP.TLSPort, "-ms"
		o.TLS = func() *tls.Config {
			c := n.currentTLS().Clone()
			c.ClientAuth = tls.NoClientCert
			return c
		}
	}
	o.Addr = net.JoinHostPort(host, strconv.Itoa(max(port, 0)))
	var err error
	if n.web, err = web.Start(o); err != nil {
		return listenError(o.Addr, setting, err)
	}
	return nil
}

// httpHost returns where HTTP is listened on: by default where clients are.
func httpHost(cfg *config.Config) string {
	if cfg.HTTP.Host != "" {
		return cfg.HTTP.Host
	}
	return cfg.Host
}

// metrics answers scrapes. Public ones name no edge.
func (n *Node) metrics(public bool) http.Handler {
	return metrics.Handler(func() (*metrics.Source, error) { return n.metricsSource(public) }, n.Log)
}

// measured returns what metrics are about, or why there are none.
func (n *Node) metricsSource(public bool) (*metrics.Source, error) {
	if err := n.unready(); err != nil {
		return nil, err
	}
	return &metrics.Source{
		Program: n.program.Program.String(), Version: Version, Broker: n.Broker, Engine: n.Engine, Fleet: n.Fleet, Cluster: n.surveyCluster, Public: public,
		Healthy: func() bool {
			code, _, err := n.docs.Load().Health(nil)
			return err == nil && code == http.StatusOK
		},
		Reloaded: func() bool { return n.refused.Load() == nil },
	}, nil
}

func (n *Node) httpURL() string {
	if n.web == nil {
		return ""
	}
	return n.web.URL()
}

// describeHTTP returns what documents tell about the listener.
func (n *Node) describeHTTP() monitor.HTTP {
	cfg := n.Config()
	doc := monitor.HTTP{Host: httpHost(cfg), Port: cfg.HTTP.Port, BasePath: cfg.HTTP.BasePath, SecurePort: cfg.HTTP.TLSPort, Requests: map[string]uint64{}}
	if n.web != nil {
		doc.Requests = n.web.Requests()
	}
	return doc
}

func (n *Node) closeHTTP() {
	if n.web == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), httpTimeout)
	defer cancel()
	n.web.Close(ctx)
}
