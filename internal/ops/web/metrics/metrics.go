// Package metrics exposes the state of a server, its streams and its edges to Prometheus. All
// values are read at scrape time; the package keeps no counters of its own.
//
// It writes the text format itself, because Prometheus's client would add protobuf to the edge.
// The tests compare the result with that client's.
package metrics

import (
	"compress/gzip"
	"io"
	"log/slog"
	"net/http"
	"strconv"
	"strings"

	"petiole/internal/broker"
	"petiole/internal/fleet"
	"petiole/internal/jetstream"
	"petiole/internal/ops/admin"
)

// Source provides the data for the metrics. Engine may be nil. All other fields are required.
type Source struct {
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
func Handler(source func() (*Source, error), log *slog.Logger) http.Handler {
	scrapes := make(chan struct{}, maxScrapes)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case scrapes <- struct{}{}:
			defer func() { <-scrapes }()
		default:
			http.Error(w, "too many scrapes at once; try again later", http.StatusServiceUnavailable)
			return
		}
		src, err := source()
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		s := scrape{Source: src, page: page{}}
		s.product()
		s.page.addRuntime()
		if err := s.page.addProcess(); err != nil {
			log.Debug("some metrics are not served", "error", err)
		}

		w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
		var out io.Writer = w
		if acceptsGzip(r.Header.Get("Accept-Encoding")) {
			w.Header().Set("Content-Encoding", "gzip")
			zipped := gzip.NewWriter(w)
			defer zipped.Close()
			out = zipped
		}
		if err := s.page.write(out); err != nil {
			log.Warn("some metrics are not served", "error", err)
		}
	})
}

// acceptsGzip reports whether an Accept-Encoding header names gzip with a weight above 0.
func acceptsGzip(header string) bool {
	for offer := range strings.SplitSeq(strings.ReplaceAll(header, " ", ""), ",") {
		if name, weight, weighted := strings.Cut(offer, ";q="); name == "gzip" {
			q, _ := strconv.ParseFloat(weight, 64)
			return !weighted || q > 0
		}
	}
	return false
}

// scrape collects the values of one scrape.
type scrape struct {
	*Source
	page page
}

// product reports all metrics that definitions.go lists.
func (s *scrape) product() {
	for _, d := range definitions {
		s.page.declare(prefix+d.name, d.help, strings.Fields(d.labels)...)
	}
	st := s.Status()
	s.server()
	s.problems(&st)
	if st.MQTT != nil {
		s.mqtt(st.MQTT)
	}
	if st.LeafNodes != nil {
		s.leafNodes(st.LeafNodes)
	}
	if s.Engine != nil {
		s.jetstream()
	}
	for i := range st.Sinks {
		s.sink(&st.Sinks[i])
	}
	s.cluster(&st)
	if r, ok := s.Fleet(); ok {
		s.fleet(&r)
	}
}

// put adds one value of the named metric. The label values must be in the order that the metric's
// definition lists.
func (s *scrape) put(name string, value float64, labels ...string) {
	s.page[prefix+name].add(value, labels...)
}

// boolValue returns 1 for true and 0 for false.
func boolValue(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
