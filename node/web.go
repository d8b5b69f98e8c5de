package node

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"strconv"
	"sync"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/node/ops/admin"
	"petiole/node/ops/monitor"
	"petiole/node/ops/web"
	"petiole/node/ops/web/metrics"
)

// httpTimeout is how long responses in progress may take when the program stops.
const httpTimeout = time.Second

// serveHTTP starts the HTTP listener if one is configured. During recovery, the listener responds
// that the program is starting.
func (n *Node) serveHTTP(cfg *config.Config) error {
	if !cfg.HTTP.On() {
		return nil
	}
	host, port, setting := cfg.HTTP.Host, cfg.HTTP.Port, "-m"
	page := n.page(cfg)
	o := web.Options{
		Network: n.Machine().Network, BasePath: cfg.HTTP.BasePath, Log: n.Log, Program: n.program.Program.String(), Version: Version,
		Page: page, Guard: page.Guard, Metrics: page.Guard(n.metrics(false), n.metrics(true)), Fleet: n.Fleet,
		AnyOrigin:      cfg.HTTP.Login == config.LoginNever,
		PrivateMetrics: func() bool { return len(n.Config().Staff()) > 0 }, // their laptops reach this port from afar
		LinkProblems:   n.exportProblems,
		Conditions:     func() health.List { return shareable(n.survey(n.mqttTotals()).status.Conditions) },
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
	n.web, err = web.Start(o)
	if err != nil && !cfg.HTTP.Optional {
		return listenError(o.Addr, setting, err)
	}
	if err != nil {
		n.webError = listenError(o.Addr, "`http_default`", err).Error() + ", and restart"
		n.Log.Warn("the status page, metrics and health checks are off", "err", n.webError)
	}
	return nil
}

// exportProblems lists what keeps messages from a hub, beside the conditions in [Node.Fleet].
func (n *Node) exportProblems() health.List {
	list := n.acks().Apply(n.linkProblems())
	if r := n.siteReport(); r != nil {
		list = append(list, r.Edges[0].Conditions.Filter(func(c health.Condition) bool { return c.OfLink() })...)
	}
	return list
}

// metrics returns the handler for Prometheus scrapes. Public metrics omit the names of edges.
func (n *Node) metrics(public bool) http.Handler {
	return metrics.Handler(func() (*metrics.Inputs, error) { return n.metricsSource(public) }, n.Log)
}

// metricsSource returns the source of the metrics, or an error while the node starts or stops.
func (n *Node) metricsSource(public bool) (*metrics.Inputs, error) {
	if err := n.unready(); err != nil {
		return nil, err
	}
	scraped := sync.OnceValue(func() *survey { return n.survey(n.mqttTotals()) }) // a scrape needs no list of sessions
	return &metrics.Inputs{
		Program: n.program.Program.String(), Version: Version, Broker: n.Broker, Engine: n.Engine, Public: public,
		Status: func() admin.Status { return scraped().status },
		Fleet:  func() (fleet.Report, bool) { return scraped().report, scraped().linked },
		Healthy: func() bool {
			code, _, err := n.docs.Load().Health(nil)
			return err == nil && code == http.StatusOK
		},
	}, nil
}

func (n *Node) httpURL() string {
	if n.web == nil {
		return ""
	}
	return n.web.URL()
}

// describeHTTP describes the HTTP listener for the monitoring documents.
func (n *Node) describeHTTP() monitor.HTTP {
	cfg := n.Config()
	doc := monitor.HTTP{Host: cmp.Or(cfg.HTTP.Host, cfg.Host), Port: cfg.HTTP.Port, BasePath: cfg.HTTP.BasePath, SecurePort: cfg.HTTP.TLSPort, Requests: map[string]uint64{}}
	if n.web != nil {
		doc.Requests = n.web.Requests()
	} else {
		doc.Port = 0 // the port of http_default may belong to another program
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
