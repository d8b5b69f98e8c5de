package monitor_test

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/config"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/testwait"
	"petiole/node"
)

// oracle is the path of a real nats-server. If it is set, the tests run against that server and
// record its responses. Later runs without it expect the same responses of Petiole.
var oracle = flag.String("oracle", "", "nats-server `program` to record testdata/*.txt from")

// server is a running server, Petiole's or nats-server.
type server struct {
	t    *testing.T
	dir  string
	url  string
	id   string
	stop func()
	sys  *nats.Conn
	node *node.Node // nil for nats-server
}

// start runs a server with the configuration.
func start(t *testing.T, conf string) *server {
	t.Helper()
	dir := t.TempDir()
	path := filepath.Join(dir, "server.conf")
	text := fmt.Sprintf("listen: \"127.0.0.1:-1\"\nserver_name: main\nports_file_dir: %q\njetstream { store_dir: %q }\n", dir, filepath.Join(dir, "js")) + conf
	if *oracle != "" { // nats-server does not know the key, and never asks for a login
		text = strings.ReplaceAll(text, "http_login: never", "")
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	s := &server{t: t, dir: dir}
	if *oracle != "" {
		s.startOracle(path)
	} else {
		cfg, err := config.Load(path, config.Edge)
		if err != nil {
			t.Fatal(err)
		}
		cfg.Auth.Timeout = testwait.Patience
		n, err := node.Start(node.Program{Program: config.Edge}, cfg, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		s.node, s.url = n, n.Broker.ClientURL()
		s.stop = func() {
			if err := n.Stop(); err != nil {
				t.Error(err)
			}
		}
	}
	var once bool
	stop := s.stop
	s.stop = func() {
		if !once {
			once = true
			stop()
		}
	}
	t.Cleanup(s.stop)
	s.sys = s.connect("sys")
	s.id = s.sys.ConnectedServerId()
	return s
}

// setAuthTimeout sets how long Petiole waits for a login; 0 is the default.
func (s *server) setAuthTimeout(d time.Duration) {
	s.t.Helper()
	if s.node == nil {
		return
	}
	cfg := *s.node.Config()
	cfg.Auth.Timeout = d
	if _, err := s.node.Reload(&cfg); err != nil {
		s.t.Fatal(err)
	}
}

// startOracle runs nats-server, which writes its address to a ports file.
func (s *server) startOracle(path string) {
	ctx, cancel := context.WithCancel(context.Background())
	cmd := exec.CommandContext(ctx, *oracle, "-c", path)
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	if err := cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	s.stop = func() {
		cancel()
		_ = cmd.Wait()
	}
	for end := time.Now().Add(testwait.Patience); ; time.Sleep(10 * time.Millisecond) {
		files, _ := filepath.Glob(filepath.Join(s.dir, "*.ports"))
		if len(files) == 1 {
			var ports struct{ Nats []string }
			if text, err := os.ReadFile(files[0]); err == nil && json.Unmarshal(text, &ports) == nil && len(ports.Nats) > 0 {
				s.url = ports.Nats[0]
				return
			}
		}
		if time.Now().After(end) {
			s.t.Fatal("nats-server does not start")
		}
	}
}

func (s *server) connect(user string, opts ...nats.Option) *nats.Conn {
	s.t.Helper()
	nc, err := nats.Connect(s.url, append([]nats.Option{nats.UserInfo(user, "p"), nats.Name(user + "'s"), nats.Timeout(testwait.Patience), nats.NoReconnect()}, opts...)...)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(nc.Close)
	return nc
}

// ask sends a request and returns the response, or a text that says there was none.
func (s *server) ask(nc *nats.Conn, subj, opts string) string {
	s.t.Helper()
	inbox := nats.NewInbox()
	sub, err := nc.SubscribeSync(inbox + ".*")
	if err != nil {
		s.t.Fatal(err)
	}
	defer func() {
		// Flush, so that the response to the second request below is read too. Closing a socket
		// with unread input would reset the connection instead of closing it normally.
		if err := errors.Join(sub.Unsubscribe(), nc.FlushTimeout(testwait.Patience)); err != nil {
			s.t.Error(err)
		}
	}()
	// Responses arrive in the order of their requests. So the test sends a second request after
	// this one. If the second is answered first, this one got no response, and no timeout is needed
	// to find that out.
	if err := nc.PublishRequest(strings.ReplaceAll(subj, ".ID.", "."+s.id+"."), inbox+".answer", []byte(opts)); err != nil {
		s.t.Fatal(err)
	}
	if *oracle != "" {
		time.Sleep(200 * time.Millisecond) // nats-server may respond out of order, so give its first response time to arrive
	}
	if err := nc.PublishRequest("$SYS.REQ.USER.INFO", inbox+".end", nil); err != nil {
		s.t.Fatal(err)
	}
	m, err := sub.NextMsg(testwait.Patience)
	switch {
	case errors.Is(err, nats.ErrNoResponders):
		return "no responders"
	case err != nil:
		s.t.Fatal(err)
	case strings.HasSuffix(m.Subject, ".end"):
		return "silence"
	}
	return strings.ReplaceAll(string(m.Data), s.dir, "")
}

// awaitIdleAPI waits until no JetStream request is in flight. The server still counts a request as
// in flight for a moment after it has responded.
func (s *server) awaitIdleAPI() {
	s.t.Helper()
	for end := time.Now().Add(testwait.Patience); strings.Contains(s.ask(s.sys, "$SYS.REQ.SERVER.PING.JSZ", ""), `"inflight"`); {
		if time.Now().After(end) {
			s.t.Fatal("a JetStream request stays in flight")
		}
	}
}

// volatile lists the fields whose values differ between runs or between the two servers. Only their
// types are compared.
var volatile = fields(`server_id id now time timestamp seq flags start stop created ts first_ts last_ts port uptime idle last_activity rtt
	mem cpu cores gomaxprocs go git_commit config_load_time update_time subscriptions num_subscriptions in_msgs in_bytes out_msgs out_bytes
	in_client_msgs in_client_bytes out_client_msgs out_client_bytes msgs bytes total_connections pending_bytes cid
	max_connections max_memory max_storage store_dir storage reserved_memory reserved_storage accounts`)

// leftOut lists the fields of nats-server's documents that Petiole omits.
var leftOut = fields(`feature_flags cluster gateway leaf mqtt websocket routes leafnodes
	gateways leafs config_digest disk_io_wait_stats limits sync_interval num_cache num_inserts num_removes num_matches cache_hit_rate
	max_fanout avg_fanout sublist_stats`)

// onlyHere lists the fields that Petiole sets in cases where nats-server does not.
var onlyHere = fields("sync_always _nats.level _nats.ver")

func fields(names string) map[string]bool {
	set := make(map[string]bool)
	for name := range strings.FieldsSeq(names) {
		set[name] = true
	}
	return set
}

// differences lists where a document differs from nats-server's.
func differences(path string, want, got any) (list []string) {
	name := path[strings.LastIndexByte(path, '/')+1:]
	switch w := want.(type) {
	case map[string]any:
		g, ok := got.(map[string]any)
		if !ok {
			break
		}
		for _, key := range slices.Sorted(maps.Keys(w)) {
			if v, ok := g[key]; ok {
				list = append(list, differences(path+"/"+key, w[key], v)...)
			} else if !leftOut[key] && w[key] != nil {
				list = append(list, path+"/"+key+" is missing")
			}
		}
		for _, key := range slices.Sorted(maps.Keys(g)) {
			if _, ok := w[key]; !ok && !onlyHere[key] {
				list = append(list, path+"/"+key+" is not there with nats-server")
			}
		}
		return list
	case []any:
		g, ok := got.([]any)
		if !ok || len(g) != len(w) {
			break
		}
		order(w)
		order(g)
		for i := range w {
			list = append(list, differences(path, w[i], g[i])...)
		}
		return list
	}
	if (name == "ver" || name == "version") && (got == nats.Version || got == broker.DefaultVersion) { // the recording may be from an earlier client or server
		return nil
	}
	if volatile[name] && reflect.TypeOf(want) == reflect.TypeOf(got) || reflect.DeepEqual(want, got) {
		return nil
	}
	return []string{fmt.Sprintf("%s is %v, want %v", path, got, want)}
}

// order sorts a list whose order has no meaning.
func order(list []any) {
	key := func(v any) string {
		if doc, ok := v.(map[string]any); ok {
			return fmt.Sprint(doc["acc"], doc["name"], doc["subject"], doc["local_subject"])
		}
		return fmt.Sprint(v)
	}
	slices.SortStableFunc(list, func(a, b any) int { return strings.Compare(key(a), key(b)) })
}

// recording holds nats-server's responses, by request.
type recording struct {
	t    *testing.T
	path string
	said map[string]string
	new  strings.Builder
}

// record opens the recording of that name.
func record(t *testing.T, name string) *recording {
	r := &recording{t: t, path: filepath.Join("testdata", name+".txt"), said: make(map[string]string)}
	if *oracle != "" {
		t.Cleanup(func() {
			if err := os.WriteFile(r.path, []byte(r.new.String()), 0o600); err != nil {
				t.Error(err)
			}
		})
		return r
	}
	text, err := os.ReadFile(r.path)
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	for i := 0; i+1 < len(lines); i += 2 {
		r.said[lines[i]] = lines[i+1]
	}
	return r
}

// expect compares a response or event with the one recorded from nats-server. The optional
// functions in the last parameter remove parts of both documents before the comparison.
func (r *recording) expect(what, got string, without ...func(doc map[string]any)) {
	r.t.Helper()
	if *oracle != "" {
		fmt.Fprintf(&r.new, "%s\n%s\n", what, got)
		return
	}
	want, ok := r.said[what]
	if !ok {
		r.t.Errorf("%s: not recorded", what)
		return
	}
	var w, g any
	if json.Unmarshal([]byte(want), &w) != nil || json.Unmarshal([]byte(got), &g) != nil {
		if want != got {
			r.t.Errorf("%s\ngot  %s\nwant %s", what, got, want)
		}
		return
	}
	for _, f := range without {
		for _, doc := range []any{w, g} {
			if doc, ok := doc.(map[string]any); ok {
				f(doc)
			}
		}
	}
	if list := differences("", w, g); len(list) > 0 {
		r.t.Errorf("%s\n%s\ngot  %s\nwant %s", what, strings.Join(list, "\n"), got, want)
	}
}

// questions sends each line, "SUBJECT OPTIONS", as a request below $SYS.REQ.
func (r *recording) questions(s *server, nc *nats.Conn, who string, lines string, without ...func(doc map[string]any)) {
	r.t.Helper()
	for line := range strings.SplitSeq(strings.TrimSpace(lines), "\n") {
		line = strings.TrimSpace(line)
		subj, opts, _ := strings.Cut(line, " ")
		r.expect(who+" "+line, s.ask(nc, "$SYS.REQ."+subj, opts), without...)
	}
}
