package broker

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"petiole/internal/base/subject/transform"
)

// traceOf returns the events of a message trace as text, without times and IDs. Only the first
// event has a fixed position.
func traceOf(t *testing.T, doc []byte) []string {
	t.Helper()
	var d struct {
		Events []map[string]any `json:"events"`
	}
	check(t, json.Unmarshal(doc, &d))
	list := make([]string, len(d.Events))
	for i, e := range d.Events {
		if _, timed := e["ts"]; !timed {
			t.Errorf("event without time: %v", e)
		}
		for _, varies := range []string{"ts", "cid", "kind", "acc"} {
			delete(e, varies)
		}
		text, err := json.Marshal(e)
		check(t, err)
		list[i] = string(text)
	}
	slices.Sort(list[1:])
	return list
}

// TestMessageTrace publishes traced messages. The expected events and deliveries were recorded from
// nats-server.
func TestMessageTrace(t *testing.T) {
	deny := &Permissions{Publish: SubjectPermission{Deny: []string{"no", "secret.>"}}, Subscribe: SubjectPermission{Deny: []string{"x.b"}}}
	s := run(t, Options{
		ServerName: "o", Users: []User{{Name: "u", Password: "p"}, {Name: "r", Password: "p", Permissions: deny}},
		Mappings: []transform.Mapping{mapTo("map.a", "x.c")},
	})
	var served int
	_, err := s.Account().Handle("api", func(*Msg) { served++ })
	check(t, err)
	tracer := dial(t, s, nats.UserInfo("u", "p"))
	trace := subscribe(t, tracer, "tr")
	ann := dial(t, s, nats.UserInfo("u", "p"), nats.Name("ann"))
	violations := nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}) // violations are expected
	bob := dial(t, s, nats.UserInfo("r", "p"), nats.Name("bob"), violations)
	pub := dial(t, s, nats.UserInfo("u", "p"), nats.Name("pub"), violations, nats.NoEcho())
	subs := []*nats.Subscription{subscribe(t, ann, "x.>"), subscribe(t, bob, "x.*"), subscribe(t, pub, "x.a")}
	group, err := ann.QueueSubscribeSync("q", "g")
	check(t, err)
	check(t, ann.Flush())
	subs = append(subs, group)

	const (
		annGets  = `{"name":"ann","sub":"x.\u003e","type":"eg"}`
		bobGets  = `{"name":"bob","sub":"x.*","type":"eg"}`
		noEcho   = `{"error":"Not delivered because of no echo","name":"pub","sub":"x.a","type":"eg"}`
		bobNot   = `{"error":"Not delivered because subscription denies this subject","name":"bob","sub":"x.*","type":"eg"}`
		only     = "Nats-Trace-Only"
		dest     = "Nats-Trace-Dest"
		disabled = "trace disabled"
	)
	in := func(name, subj string) string { return fmt.Sprintf(`{"name":%q,"subj":%q,"type":"in"}`, name, subj) }
	for _, c := range []struct {
		by     *nats.Conn
		subj   string
		hdr    []string
		events []string // nil: no trace
		got    [4]int   // the expected number of messages for each of the test's four subscriptions
	}{
		{pub, "x.a", []string{dest, "tr"}, []string{in("pub", "x.a"), noEcho, annGets, bobGets}, [4]int{1, 1}},
		{pub, "x.b", []string{dest, "tr"}, []string{in("pub", "x.b"), bobNot, annGets}, [4]int{1}},
		{pub, "q", []string{dest, "tr"}, []string{in("pub", "q"), `{"name":"ann","queue":"g","sub":"q","type":"eg"}`}, [4]int{3: 1}},
		{pub, "map.a", []string{dest, "tr"}, []string{in("pub", "map.a"), annGets, bobGets, `{"to":"x.c","type":"sm"}`}, [4]int{1, 1}},
		{pub, "nobody", []string{dest, "tr"}, []string{in("pub", "nobody")}, [4]int{}},
		{pub, "x.a", []string{dest, "tr", only, "true"}, []string{in("pub", "x.a"), noEcho, annGets, bobGets}, [4]int{}},
		{pub, "x.b", []string{dest, "tr", only, "On"}, []string{in("pub", "x.b"), bobNot, annGets}, [4]int{}},
		{pub, "q", []string{dest, "tr", only, "1"}, []string{in("pub", "q"), `{"name":"ann","queue":"g","sub":"q","type":"eg"}`}, [4]int{}},
		{pub, "api", []string{dest, "tr", only, "1"}, []string{in("pub", "api")}, [4]int{}},
		{pub, "x.b", []string{dest, "tr", only, "yes"}, []string{in("pub", "x.b"), bobNot, annGets}, [4]int{1}},
		{pub, "x.b", []string{only, "true"}, nil, [4]int{1}},
		{pub, "x.b", []string{"nats-trace-dest", "tr", only, "true"}, nil, [4]int{1}},
		{pub, "x.b", []string{dest, disabled, only, "true"}, nil, [4]int{1}},
		{pub, "x.b", []string{dest, "a..b"}, nil, [4]int{1}},
		{pub, "x.b", []string{dest, "a.*", only, "true"}, nil, [4]int{}},
		{pub, "x.b", []string{dest, "tr", "Nats-Trace-Origin-Account", "A"}, nil, [4]int{1}},
		{pub, "x.b", []string{dest, "tr", "Nats-Trace-Origin-Account", "A", only, "1"}, nil, [4]int{}},
		{pub, "x.b", []string{dest, "_GR_.x"}, nil, [4]int{}},
		{pub, "x.b", []string{dest, "$NRG.x"}, nil, [4]int{}},
		{pub, "x.b", []string{"traceparent", "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"}, nil, [4]int{1}},
		{bob, "x.a", []string{dest, "secret.a"}, nil, [4]int{}},
		{bob, "no", []string{dest, "tr"}, []string{`{"error":"Permissions Violation for Publish to \"no\"","name":"bob","subj":"no","type":"in"}`}, [4]int{}},
	} {
		t.Run(fmt.Sprint(c.subj, c.hdr), func(t *testing.T) {
			m := nats.NewMsg(c.subj)
			for i := 0; i < len(c.hdr); i += 2 {
				m.Header.Set(c.hdr[i], c.hdr[i+1])
			}
			check(t, c.by.PublishMsg(m))
			check(t, c.by.Flush())
			check(t, tracer.Flush())
			n, _, err := trace.Pending()
			check(t, err)
			switch {
			case c.events == nil && n > 0:
				t.Errorf("traced: %s", next(t, trace).Data)
			case c.events != nil:
				if got := traceOf(t, next(t, trace).Data); !slices.Equal(got, c.events) {
					t.Errorf("got  %s\nwant %s", got, c.events)
				}
			}
			for i, sub := range subs {
				for _, nc := range []*nats.Conn{ann, bob, pub} {
					check(t, nc.Flush())
				}
				n, _, err := sub.Pending()
				check(t, err)
				if n != c.got[i] {
					t.Errorf("%d messages on %s, want %d", n, sub.Subject, c.got[i])
				}
				for range n {
					if got := next(t, sub).Header.Get(only); got != m.Header.Get(only) {
						t.Errorf("header %q", got)
					}
				}
			}
		})
	}
	if served > 0 {
		t.Error("a request that was only to be traced was served")
	}
}

// TestMessageTraceDocument checks the fields other than the events.
func TestMessageTraceDocument(t *testing.T) {
	s := run(t, Options{ServerName: "o", Version: "2.15.4", JetStream: true})
	nc := dial(t, s, nats.Name("ann"))
	trace := subscribe(t, nc, "tr")
	send := func(encoding string) *nats.Msg {
		m := nats.NewMsg("nobody")
		m.Header = nats.Header{"Nats-Trace-Dest": {"tr"}, "a": {"1", "2"}, "Empty": {""}}
		if encoding != "" {
			m.Header.Set("Accept-Encoding", encoding)
		}
		m.Data = []byte("12345")
		check(t, nc.PublishMsg(m))
		return next(t, trace)
	}
	plain := send("")
	var doc map[string]any
	check(t, json.Unmarshal(plain.Data, &doc))
	server, _ := doc["server"].(map[string]any)
	if server["name"] != "o" || server["ver"] != "2.15.4" || server["id"] != s.ID() || server["jetstream"] != true {
		t.Errorf("server %v", server)
	}
	if got, want := fmt.Sprint(doc["request"]), "map[header:map[Nats-Trace-Dest:[tr] a:[1 2]] msgsize:59]"; got != want {
		t.Errorf("request %s, want %s", got, want)
	}
	if len(plain.Header) > 0 {
		t.Errorf("header %v", plain.Header)
	}
	m := send("gzip")
	r, err := gzip.NewReader(bytes.NewReader(m.Data))
	check(t, err)
	check(t, json.NewDecoder(r).Decode(&doc))
	if got := m.Header.Get("Content-Encoding"); got != "gzip" {
		t.Errorf("encoding %q", got)
	}
	if got := send("br").Header.Get("Content-Encoding"); got != "identity" {
		t.Errorf("encoding %q for one that is not known", got)
	}
}

// A traced message that exceeds the payload limit ends the connection, and its trace reports that
// error.
func TestMessageTraceTooLarge(t *testing.T) {
	s := run(t, Options{MaxPayload: 1000})
	trace := subscribe(t, dial(t, s), "tr")
	r := rawDial(t, s)
	hdr := "NATS/1.0\r\nNats-Trace-Dest: tr\r\n\r\n"
	r.send(quiet + fmt.Sprintf("HPUB x %d 1001\r\n%s", len(hdr), hdr))
	want := `{"error":"maximum payload exceeded","subj":"x","type":"in"}`
	if m := next(t, trace); fmt.Sprint(traceOf(t, m.Data)) != "["+want+"]" || !strings.Contains(string(m.Data), `"msgsize":1001`) {
		t.Errorf("got %s", m.Data)
	}
}
