package broker

import (
	"crypto/rand"
	"encoding/json"
	"maps"
	mathrand "math/rand/v2"
	"net/textproto"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/wire"
)

// This file measures the latency of imported services, and reports it to the exporting account in
// nats-server's format.

// latencyMetric is one latency report.
type latencyMetric struct {
	Type      string              `json:"type"`
	ID        string              `json:"id"`
	Time      time.Time           `json:"timestamp"`
	Status    int                 `json:"status"` // as in HTTP
	Error     string              `json:"description,omitempty"`
	Requestor *requester          `json:"requestor,omitempty"`
	Responder *requester          `json:"responder,omitempty"`
	Header    map[string][]string `json:"header,omitempty"` // the tracing headers that triggered the measurement
	Start     time.Time           `json:"start"`
	Service   time.Duration       `json:"service"` // the service's response time, without the responder's network round trip
	System    time.Duration       `json:"system"`  // the time that the request spent in this server
	Total     time.Duration       `json:"total"`
}

// meter measures the latency of one request to an imported service. A nil meter measures nothing.
type meter struct {
	by    *importRoute
	start time.Time
	asker *requester
	hdr   map[string][]string
	ended atomic.Bool
	late  atomic.Pointer[time.Timer]
}

// measure starts to measure the current request of p. It returns nil if the request is not sampled.
func (x *importRoute) measure(p *Publisher, sender *ClientInfo) *meter {
	if x.latency.Subject == "" || sender == nil {
		return nil
	}
	m := &meter{by: x, start: time.Now()}
	if mathrand.IntN(100) >= x.latency.Sampling {
		m.hdr = wantsMeasure(p.hdr)
		if m.hdr == nil {
			return nil
		}
	}
	m.asker = x.acc.srv.describeClient(sender)
	threshold := x.threshold
	if threshold <= 0 {
		threshold = accounts.DefaultThreshold
	}
	m.late.Store(time.AfterFunc(threshold, func() { m.end(&latencyMetric{Status: 504, Error: "Service Timeout"}) }))
	return m
}

// answered records that the request got a response. by is the responding client, or nil if the
// server responded.
func (m *meter) answered(by *ClientInfo) {
	if m == nil {
		return
	}
	doc := &latencyMetric{Status: 200}
	took := time.Since(m.start)
	if by != nil {
		doc.Responder = m.by.acc.srv.describeResponder(by)
		doc.Service = max(took-doc.Responder.RTT, 0)
	}
	doc.Total = m.asker.RTT + took
	m.end(doc)
}

// describeResponder describes a client that answers, here or on another server.
func (s *Server) describeResponder(c *ClientInfo) *requester {
	if c.responder != nil {
		return c.responder
	}
	return s.describeClient(c)
}

// end publishes the latency report doc. Only the first call has an effect.
func (m *meter) end(doc *latencyMetric) {
	if m == nil || m.ended.Swap(true) {
		return
	}
	if t := m.late.Load(); t != nil { // nil if the timer fired before it was stored
		t.Stop()
	}
	doc.Type, doc.ID, doc.Time = "io.nats.server.metric.v1.service_latency", rand.Text()[:22], time.Now().UTC()
	doc.Requestor, doc.Header, doc.Start = m.asker, m.hdr, m.start.Add(-m.asker.RTT).UTC()
	if text, err := json.Marshal(doc); err == nil {
		m.by.into.Publish(m.by.latency.Subject, "", nil, text)
	}
}

// wantsMeasure returns the headers that mark a request as sampled by one of the distributed tracing
// systems that nats-server knows. It returns nil if the request is not sampled.
func wantsMeasure(hdr []byte) map[string][]string {
	all := make(map[string][]string)
	for k, v := range wire.Headers(hdr) {
		key := textproto.CanonicalMIMEHeaderKey(string(k))
		all[key] = append(all[key], string(v))
	}
	with := func(keys ...string) map[string][]string {
		found := maps.Clone(all)
		maps.DeleteFunc(found, func(key string, _ []string) bool {
			return !slices.ContainsFunc(keys, func(k string) bool { return key == k || strings.HasSuffix(k, "-") && strings.HasPrefix(key, k) })
		})
		return found
	}
	zipkin := []string{"X-B3-Sampled", "X-B3-Traceid", "X-B3-Parentspanid", "X-B3-Spanid"}
	if v := all["Uber-Trace-Id"]; v != nil {
		if sampled(strings.Split(v[0], ":")) {
			return with("Uber-Trace-Id", "Uberctx-")
		}
		return nil
	}
	if v := all["X-B3-Sampled"]; v != nil && v[0] == "1" {
		return with(zipkin...)
	} else if v != nil && v[0] == "0" {
		return nil
	}
	if all["X-B3-Traceid"] != nil { // a Zipkin trace ID without a sampling header leaves the decision to the receiver, which is this server
		return with(zipkin...)
	}
	if v := all["B3"]; v != nil {
		if parts := strings.Split(v[0], "-"); len(parts) > 2 && parts[2] == "0" || v[0] == "0" {
			return nil
		}
		return with("B3")
	}
	if v := all["Traceparent"]; v != nil && sampled(strings.Split(v[0], "-")) {
		return with("Traceparent", "Tracestate")
	}
	return nil
}
