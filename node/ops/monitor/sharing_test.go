package monitor_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"petiole/internal/testkit/testwait"
)

const sharing = `
accounts {
	$SYS { users: [ { user: sys, password: p } ] }
	LINE {
		users: [ { user: plc, password: p }, { user: hmi, password: p } ]
		msg_trace: { dest: traces, sampling: "100%" }
		exports: [
			{ stream: "state.>" }
			{ service: "stop", allow_trace: true, latency: slow }
			{ service: "start", latency: { subject: slow, sampling: headers } }
			{ service: "hang", latency: { subject: slow, sampling: headers }, response_threshold: "100ms" }
		]
		mappings { stop: halt }
	}
	OFFICE {
		users: [ { user: boss, password: p } ]
		imports: [
			{ stream: { account: LINE, subject: "state.>" }, prefix: line, allow_trace: true }
			{ service: { account: LINE, subject: stop }, to: line.stop, share: true }
			{ service: { account: LINE, subject: start }, to: line.start }
			{ service: { account: LINE, subject: hang }, to: line.hang }
		]
	}
	PLANT { users: [ { user: chef, password: p } ], imports: [ { stream: { account: LINE, subject: "state.>" } } ] }
}
`

const (
	traced    = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
	notTraced = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-00"
)

func subscribe(t *testing.T, nc *nats.Conn, subj string, fn nats.MsgHandler) *nats.Subscription {
	t.Helper()
	sub, err := nc.SubscribeSync(subj)
	if fn != nil {
		sub, err = nc.Subscribe(subj, fn)
	}
	if err = errors.Join(err, nc.Flush()); err != nil {
		t.Fatal(err)
	}
	return sub
}

// A trace continues in another account if the stream's import or the service's export allows it.
func TestTracesAcrossAccounts(t *testing.T) {
	s, r := start(t, sharing), record(t, "traces")
	plc, boss, chef := s.connect("plc"), s.connect("boss"), s.connect("chef")
	respond := func(m *nats.Msg) { _ = m.Respond(nil) }
	subscribe(t, s.connect("hmi"), "halt", respond)
	subscribe(t, s.connect("hmi"), "start", respond)
	heard := []*nats.Subscription{subscribe(t, boss, "line.state.*", nil), subscribe(t, chef, "state.*", nil)}
	traces := map[*nats.Conn]*nats.Subscription{plc: subscribe(t, plc, "traces", nil), boss: subscribe(t, boss, "traces", nil)}
	for _, c := range []struct {
		what string
		by   *nats.Conn
		subj string
		hdr  []string
	}{
		{"stream", plc, "state.1", []string{"Nats-Trace-Dest", "traces"}},
		{"stream, trace only", plc, "state.1", []string{"Nats-Trace-Dest", "traces", "Nats-Trace-Only", "true"}},
		{"service", boss, "line.stop", []string{"Nats-Trace-Dest", "traces"}},
		{"service, trace only", boss, "line.stop", []string{"Nats-Trace-Dest", "traces", "Nats-Trace-Only", "true"}},
		{"service without allow_trace", boss, "line.start", []string{"Nats-Trace-Dest", "traces"}},
		{"service without allow_trace, trace only", boss, "line.start", []string{"Nats-Trace-Dest", "traces", "Nats-Trace-Only", "true"}},
		{"traceparent", plc, "state.1", []string{"TraceParent", traced}},
		{"traceparent that is not sampled", plc, "state.1", []string{"traceparent", notTraced}},
		{"traceparent in an account without msg_trace", boss, "x", []string{"traceparent", traced}},
	} {
		m := nats.NewMsg(c.subj)
		for i := 0; i < len(c.hdr); i += 2 {
			m.Header[c.hdr[i]] = []string{c.hdr[i+1]}
		}
		end := nats.NewMsg("traces") // an end marker on the trace subject, which is published after the traced message
		if err := errors.Join(c.by.PublishMsg(m), c.by.Flush(), c.by.PublishMsg(end)); err != nil {
			t.Fatal(err)
		}
		got, err := traces[c.by].NextMsg(testwait.Patience)
		if err != nil {
			t.Fatal(err)
		}
		doc := "silence"
		if len(got.Data) > 0 {
			doc = string(got.Data)
			if _, err := traces[c.by].NextMsg(testwait.Patience); err != nil {
				t.Fatal(err)
			}
		}
		r.expect(c.what, doc, func(doc map[string]any) {
			for _, e := range doc["events"].([]any) {
				e := e.(map[string]any)
				delete(e, "ts")
				if sub, ok := e["sub"].(string); ok { // Petiole shows the subscriber's subject, nats-server the exporter's
					e["sub"] = strings.TrimPrefix(sub, "line.")
				}
			}
		})
		for _, sub := range heard {
			if err := sub.Unsubscribe(); err != nil { // unsubscribing discards any copies of the previous test message that are still unread
				t.Fatal(err)
			}
		}
		heard = []*nats.Subscription{subscribe(t, boss, "line.state.*", nil), subscribe(t, chef, "state.*", nil)}
	}
}

// The exporting account gets latency reports for its services.
func TestLatencyOfServices(t *testing.T) {
	s, r := start(t, sharing), record(t, "latency")
	plc, boss := s.connect("plc"), s.connect("boss")
	slow := subscribe(t, plc, "slow", nil)
	measure := func(what string, m *nats.Msg) {
		t.Helper()
		if err := errors.Join(boss.PublishMsg(m), boss.Flush()); err != nil {
			t.Fatal(err)
		}
		got, err := slow.NextMsg(testwait.Patience)
		if err != nil {
			t.Fatal(what, err)
		}
		r.expect(what, string(got.Data), func(doc map[string]any) {
			for _, key := range []string{"service", "system", "total"} { // durations vary
				delete(doc, key)
			}
			for _, key := range []string{"requestor", "responder"} {
				if who, ok := doc[key].(map[string]any); ok {
					delete(who, "rtt")
				}
			}
		})
	}
	ask := func(subj, reply string, hdr ...string) *nats.Msg {
		m := nats.NewMsg(subj)
		m.Reply = reply
		for i := 0; i < len(hdr); i += 2 {
			m.Header.Set(hdr[i], hdr[i+1])
		}
		return m
	}
	subscribe(t, boss, "inbox", func(*nats.Msg) {})
	measure("nobody serves", ask("line.stop", "inbox"))
	hmi := s.connect("hmi")
	subscribe(t, hmi, "halt", func(m *nats.Msg) { _ = m.Respond(nil) })
	measure("answered", ask("line.stop", "inbox"))
	measure("no reply subject", ask("line.stop", ""))
	subscribe(t, hmi, "start", func(m *nats.Msg) { _ = m.Respond(nil) })
	for _, hdr := range [][]string{
		{"Uber-Trace-Id", "479fefe9525eddb:5adb976bfc1f95c1:479fefe9525eddb:1", "Uberctx-X", "x", "Other", "o"},
		{"X-B3-Sampled", "1", "X-B3-TraceId", "80f198ee56343ba864fe8b2a57d3eff7"},
		{"B3", "80f198ee56343ba864fe8b2a57d3eff7-e457b5a2e4d86bd1-1-05e3ac9a4f6e3b90"},
		{"Traceparent", traced, "Tracestate", "s"},
	} {
		// First send requests whose headers say "not sampled". They must cause no latency report.
		for _, not := range [][]string{{"Traceparent", notTraced}, {"X-B3-Sampled", "0"}, {"B3", "0"}} {
			if err := boss.PublishMsg(ask("line.start", "inbox", not...)); err != nil {
				t.Fatal(err)
			}
		}
		measure("by "+hdr[0], ask("line.start", "inbox", hdr...))
	}
	subscribe(t, hmi, "hang", nil)
	measure("too late", ask("line.hang", "inbox", "B3", "1"))
}
