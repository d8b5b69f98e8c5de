// Package metrics exposes the state of a server, its streams and its edges to Prometheus. All
// values are read at scrape time; the package keeps no counters of its own.
package metrics

import (
	"fmt"
	"log/slog"
	"net/http"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"petiole/internal/fleet"
	"petiole/internal/jetstream"
	"petiole/internal/nats/broker"
	"petiole/node/ops/admin"
)

// Inputs provides the data for the metrics. Engine may be nil. All other fields are required.
type Inputs struct {
	Program, Version string
	Broker           *broker.Server
	Engine           *jetstream.Engine
	Healthy          func() bool                 // the result of /healthz
	Status           func() admin.Status         // called once for each scrape
	Fleet            func() (fleet.Report, bool) // returns the edges' health, or false if there is no link
	Public           bool                        // true if the scraper has not logged in; the metrics then count the edges but do not name them
}

// These constants bound the cost of a scrape, mainly by limiting how many objects get time series
// of their own.
const (
	maxStreams   = 1000
	maxConsumers = 1000
	maxEdges     = 5000
	maxScrapes   = 2 // maximum number of concurrent scrapes
)

// Handler serves scrapes. It calls source for each one, and responds with 503 if that fails.
func Handler(source func() (*Inputs, error), log *slog.Logger) http.Handler {
	c := NewCollector(source)
	reg := prometheus.NewRegistry()
	reg.MustRegister(c, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	h := promhttp.HandlerFor(reg, promhttp.HandlerOpts{
		ErrorLog: errorLog{log}, ErrorHandling: promhttp.ContinueOnError, MaxRequestsInFlight: maxScrapes,
		OfferedCompressions: []promhttp.Compression{promhttp.Identity, promhttp.Gzip}, // offer only gzip, because other algorithms need megabytes of memory
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, err := source(); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		h.ServeHTTP(w, r)
	})
}

// metric is the Prometheus descriptor and type of a definition.
type metric struct {
	desc *prometheus.Desc
	kind prometheus.ValueType
}

// collector implements [prometheus.Collector].
type collector struct {
	source  func() (*Inputs, error)
	metrics map[string]metric
}

// NewCollector returns the collector of Petiole's own metrics. Handler adds those of the process
// and the Go runtime.
func NewCollector(source func() (*Inputs, error)) prometheus.Collector {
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
		return // the program has begun to stop
	}
	s := scrape{Inputs: src, metrics: c.metrics, ch: ch}
	st := src.Status()
	s.server()
	s.problems(&st)
	if st.MQTT != nil {
		s.mqtt(st.MQTT)
	}
	if st.LeafNodes != nil {
		s.leafNodes(st.LeafNodes)
	}
	if src.Engine != nil {
		s.jetstream()
	}
	for i := range st.Sinks {
		s.sink(&st.Sinks[i])
	}
	for _, o := range st.Orders {
		s.orders(o)
	}
	s.cluster(&st)
	if r, ok := src.Fleet(); ok {
		s.fleet(&r)
		if st.Cluster != nil && st.Replication != nil {
			s.put("fleet_info", 1, st.Cluster.Name)
		}
	}
}

// scrape sends the values of one scrape.
type scrape struct {
	*Inputs
	metrics map[string]metric
	ch      chan<- prometheus.Metric
}

// put sends one value of the named metric. The label values must be in the order that the metric's
// definition lists.
func (s *scrape) put(name string, value float64, labels ...string) {
	m := s.metrics[name]
	for i, l := range labels {
		labels[i] = strings.ToValidUTF8(l, "\ufffd")
	}
	s.ch <- prometheus.MustNewConstMetric(m.desc, m.kind, value, labels...)
}

// boolValue returns 1 for true and 0 for false.
func boolValue(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// errorLog keeps the library's text out of the message, because it may quote labels.
type errorLog struct{ log *slog.Logger }

func (l errorLog) Println(v ...any) {
	l.log.Warn("some metrics are not served", "error", fmt.Sprint(v...))
}
