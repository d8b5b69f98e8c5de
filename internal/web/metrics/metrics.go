// Package metrics tells Prometheus how a server, its streams and its edges fare. Everything
// is read when it is asked for: nothing is counted or kept for it in between.
package metrics

import (
	"log/slog"
	"net/http"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"petiole/internal/admin"
	"petiole/internal/broker"
	"petiole/internal/fleet"
	"petiole/internal/jetstream"
)

// Source says what metrics are about. Engine and Cluster may be nil, all else is required.
type Source struct {
	Program, Version string
	Broker           *broker.Server
	Engine           *jetstream.Engine
	Healthy          func() bool                 // as /healthz says
	Reloaded         func() bool                 // false: the configuration in force is an older one
	Fleet            func() (fleet.Report, bool) // false: there is no link
	Cluster          func(*admin.Status)         // fills in routes, replicas and gateways
	Public           bool                        // the scraper has not logged in: edges are counted, not named
}

// What there is one series of for each is bounded, so that a scrape costs no more than that.
const (
	maxStreams   = 1000
	maxConsumers = 1000
	maxEdges     = 5000
	maxScrapes   = 2 // at a time
)

// Handler answers scrapes. source is asked at each; its error says why there is nothing to tell.
func Handler(source func() (*Source, error), log *slog.Logger) http.Handler {
	c := NewCollector(source)
	reg := prometheus.NewRegistry()
	reg.MustRegister(c, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	h := promhttp.HandlerFor(reg, promhttp.HandlerOpts{
		ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelWarn), ErrorHandling: promhttp.ContinueOnError, MaxRequestsInFlight: maxScrapes,
		OfferedCompressions: []promhttp.Compression{promhttp.Identity, promhttp.Gzip}, // others take megabytes
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, err := source(); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		h.ServeHTTP(w, r)
	})
}

// metric is a definition that values can be sent for.
type metric struct {
	desc *prometheus.Desc
	kind prometheus.ValueType
}

// collector implements [prometheus.Collector].
type collector struct {
	source  func() (*Source, error)
	metrics map[string]metric
}

// NewCollector returns what Handler registers, apart from the metrics of process and run time.
func NewCollector(source func() (*Source, error)) prometheus.Collector {
	c := &collector{source: source, metrics: make(map[string]metric, len(definitions))}
	for _, d := range definitions {
		kind := prometheus.GaugeValue
		if strings.HasSuffix(d.name, "_total") {
			kind = prometheus.CounterValue
		}
		c.metrics[d.name] = metric{prometheus.NewDesc("petiole_"+d.name, d.help, strings.Fields(d.labels), nil), kind}
	}
	return c
}

// Describe implements [prometheus.Collector].
func (c *collector) Describe(ch chan<- *prometheus.Desc) {
	for _, m := range c.metrics {
		ch <- m.desc
	}
}

// Collect implements [prometheus.Collector].
func (c *collector) Collect(ch chan<- prometheus.Metric) {
	src, err := c.source()
	if err != nil {
		return // it has begun to stop
	}
	s := scrape{Source: src, metrics: c.metrics, ch: ch}
	s.server()
	if src.Engine != nil {
		s.jetstream()
	}
	if src.Cluster != nil {
		s.cluster()
	}
	if r, ok := src.Fleet(); ok {
		s.fleet(&r)
	}
}

// scrape sends the values of one answer.
type scrape struct {
	*Source
	metrics map[string]metric
	ch      chan<- prometheus.Metric
}

// put sends a value, with labels in the order in which they are defined.
func (s *scrape) put(name string, value float64, labels ...string) {
	m := s.metrics[name]
	for i, l := range labels {
		labels[i] = strings.ToValidUTF8(l, "\ufffd")
	}
	s.ch <- prometheus.MustNewConstMetric(m.desc, m.kind, value, labels...)
}

// boolValue boolValue 1 for what boolValue so.
func boolValue(so bool) float64 {
	if so {
		return 1
	}
	return 0
}
