package monitor_test

import (
	"encoding/json"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/testwait"
)

// monitoring returns the URL of the server's HTTP listener, which it reads from the file in which
// the server lists its ports.
func (s *server) monitoring() string {
	s.t.Helper()
	files, err := filepath.Glob(filepath.Join(s.dir, "*.ports"))
	if err != nil || len(files) != 1 {
		s.t.Fatalf("ports files: %v, %v", files, err)
	}
	text, err := os.ReadFile(files[0])
	var ports struct{ Monitoring []string }
	if err != nil || json.Unmarshal(text, &ports) != nil || len(ports.Monitoring) != 1 {
		s.t.Fatalf("%s, %v", text, err)
	}
	return ports.Monitoring[0]
}

// get returns the status, content type and body of a response as JSON.
func (s *server) get(url string) string {
	s.t.Helper()
	resp, err := http.Get(url) //nolint:noctx // the server is in this process, or on this machine
	if err != nil {
		s.t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		s.t.Fatal(err)
	}
	body := json.RawMessage(text)
	if !json.Valid(text) {
		body, _ = json.Marshal(strings.TrimSpace(string(text)))
	}
	kind, _, _ := strings.Cut(resp.Header.Get("Content-Type"), ";")
	doc, err := json.Marshal(map[string]any{"status": resp.StatusCode, "content": kind, "from": resp.Header.Get("Access-Control-Allow-Origin"), "body": body})
	if err != nil {
		s.t.Fatal(err)
	}
	return strings.ReplaceAll(string(doc), s.dir, "")
}

// inbox matches the random inbox names of clients.
var inbox = regexp.MustCompile(`_INBOX\.\w+`)

// The endpoints take nats-server's parameters, and answer as it does.
func TestHTTP(t *testing.T) {
	s, r := start(t, `
http: "127.0.0.1:-1", http_login: never
accounts { $SYS { users: [ { user: sys, password: p } ] } }
authorization { users: [ { user: till, password: p } ] }
`), record(t, "http")
	till := s.connect("till")
	js, err := jetstream.New(till, jetstream.WithDefaultTimeout(testwait.Patience))
	if err != nil {
		t.Fatal(err)
	}
	st, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "SALES", Subjects: []string{"sales.>"}, MaxBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := js.Publish(t.Context(), "sales.1", []byte("1 €")); err != nil {
		t.Fatal(err)
	}
	if _, err := st.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "OFFICE"}); err != nil {
		t.Fatal(err)
	}
	if _, err := till.QueueSubscribeSync("stop.*", "q"); err != nil {
		t.Fatal(err)
	}
	if err := till.Flush(); err != nil {
		t.Fatal(err)
	}
	// nats-server also lists its own subscriptions and imports.
	others := func(doc map[string]any) {
		body, ok := doc["body"].(map[string]any)
		if !ok {
			return
		}
		if _, ok := body["subscriptions_list"]; ok {
			delete(body, "subscriptions_list")
			delete(body, "total")
		}
		if about, ok := body["account_detail"].(map[string]any); ok {
			delete(about, "imports")
		}
	}
	s.awaitIdleAPI()
	s.setAuthTimeout(0) // restore the default, because /varz shows the timeout
	url := s.monitoring()
	for path := range strings.FieldsSeq(`/varz
		/connz?acc=$G /connz?acc=$G&subs=1&auth=true /connz?acc=$G&subs=detail /connz?subs=maybe /connz?limit=1&offset=1&sort=cid
		/connz?limit=x /connz?cid=-1 /connz?state=closed /connz?state=half /connz?sort=colour /connz?sort=stop /connz?acc=$G&state=open&sort=msgs_to
		/subsz?acc=$G /subsz?acc=$G&subs=1 /subscriptionsz?acc=$G&subs=1&test=stop.1 /subsz?subs=1&test=stop.*
		/jsz /jsz?accounts=1 /jsz?streams=true /jsz?acc=$G&consumers=true&config=true /jsz?acc=NONE&streams=1 /jsz?raft=1 /jsz?limit=many
		/accountz /accountz?acc=$G /accountz?acc=NONE /accstatz /accstatz?unused=1 /routez /gatewayz /leafz /leafz?subs=x
		/healthz /healthz?details=1 /healthz?js-enabled-only=true /healthz?js-server-only=1 /healthz?js-enabled-only=yes&details=1 /healthz?stream=SALES
		/healthz?account=$G&stream=SALES&consumer=OFFICE /healthz?account=$G&stream=NONE /healthz?account=NONE&details=true /none`) {
		r.expect(path, inbox.ReplaceAllString(s.get(url+path), "_INBOX.X"), others)
	}
}
