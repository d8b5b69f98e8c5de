//go:build !windows

package node

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/config"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/mosquitto"
	"petiole/internal/testkit/testwait"
	"petiole/node/ops/admin"
	"petiole/sync/link"
)

// TestSettingsCoverTheConfiguration changes each field of the configuration, and expects an entry
// of settings to detect the change.
func TestSettingsCoverTheConfiguration(t *testing.T) {
	skip := map[string]bool{
		"Path": true, "Plan": true, "Warnings": true, "TLS.Config": true, "Edges.TLS.Config": true, "Operator.TLS.Config": true,
		"WebSocket.ClientPort.TLS.Config": true, "MQTT.ClientPort.TLS.Config": true, "LeafNodes.TLS.Config": true,
		"Cluster.Listener.TLS.Config": true, "Cluster.Listener.TLS.Digest": true, "Gateway.Listener.TLS.Config": true, "Gateway.Listener.TLS.Digest": true,
		"Cluster.Listener.TLS.Authorities": true, "Gateway.Listener.TLS.Authorities": true,
	}
	var walk func(path string, get func(*config.Config) reflect.Value)
	walk = func(path string, get func(*config.Config) reflect.Value) {
		if skip[path] {
			return
		}
		full := func() *config.Config {
			c := config.Default()
			c.TLS, c.Uplink, c.Edges = &config.TLS{}, &config.Uplink{}, &config.Edges{TLS: &config.TLS{}}
			c.Cluster = &config.Cluster{TLS: &config.TLS{}}
			c.Gateway = &config.Gateway{TLS: &config.TLS{}}
			c.Link.Manage, c.Link.HubAPI, c.Link.Logs = new(false), new(false), new(false)
			c.JetStream.CompressExports = new(false)
			c.Link.Cluster = &plan.Cluster{}
			c.Auth.Callout = &config.Callout{}
			c.LeafNodes = config.LeafNodes{Port: 1, TLS: &config.TLS{}}
			c.MQTT = &config.MQTT{TLS: &config.TLS{}, Logins: config.MQTTLogins{ACL: &mosquitto.ACL{}}}
			c.MQTT.Logins.Permissions = &config.Permissions{Responses: &config.Responses{}}
			c.WebSocket = &config.WebSocket{TLS: &config.TLS{}}
			c.Operator = &config.Operator{Resolver: &config.Resolver{}, TLS: &config.TLS{}}
			return c
		}
		a, b := full(), full()
		v := get(b)
		if v.Kind() == reflect.Pointer {
			v = v.Elem()
		}
		switch v.Kind() {
		case reflect.Struct:
			for i := range v.NumField() {
				if f := v.Type().Field(i); f.IsExported() {
					walk(strings.TrimPrefix(path+"."+f.Name, "."), func(c *config.Config) reflect.Value {
						v := get(c)
						if v.Kind() == reflect.Pointer {
							v = v.Elem()
						}
						return v.Field(i)
					})
				}
			}
			return
		case reflect.Bool:
			v.SetBool(!v.Bool())
		case reflect.String:
			v.SetString(v.String() + "x")
		case reflect.Int, reflect.Int64:
			v.SetInt(v.Int() + 1)
		case reflect.Uint16:
			v.SetUint(v.Uint() + 1)
		case reflect.Slice:
			v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		case reflect.Map:
			v.Set(reflect.MakeMap(v.Type()))
			v.SetMapIndex(reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem())
		case reflect.Array:
			v.Index(0).SetUint(1)
		default:
			t.Fatalf("%s is a %s: teach this test", path, v.Kind())
		}
		if !slices.ContainsFunc(settings, func(s setting) bool { return !reflect.DeepEqual(s.of(a), s.of(b)) }) {
			t.Errorf("a change of %s is not noticed", path)
		}
	}
	walk("", func(c *config.Config) reflect.Value { return reflect.ValueOf(c).Elem() })
}

// loadPatient loads a configuration. It replaces the default timeouts of handshake and login,
// which a busy machine exceeds.
func loadPatient(path string) (*config.Config, error) {
	cfg, err := config.Load(path, config.Edge)
	if err != nil {
		return nil, err
	}
	cfg.Auth.Timeout = cmp.Or(cfg.Auth.Timeout, testwait.Patience)
	if cfg.TLS != nil && cfg.TLS.Timeout == config.DefaultTLSTimeout {
		cfg.TLS.Timeout = testwait.Patience
	}
	return cfg, nil
}

// startNode starts a node with a configuration file.
func startNode(t *testing.T, text string) (n *Node, load func(text string) (*config.Config, error), log *lockedBuffer) {
	t.Helper()
	return startLinked(t, text, nil)
}

// startLinked is like startNode, but the node also has a link, which the function begin starts.
func startLinked(t *testing.T, text string, begin func(*Node) (*Link, error)) (n *Node, load func(text string) (*config.Config, error), log *lockedBuffer) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "edge.conf")
	load = func(text string) (*config.Config, error) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return loadPatient(path)
	}
	cfg, err := load(text)
	if err != nil {
		t.Fatal(err)
	}
	log = new(lockedBuffer)
	l, err := newLogger(cfg.Log, log)
	if err != nil {
		t.Fatal(err)
	}
	n, err = Start(linked(begin), cfg, l.Logger)
	if err != nil {
		t.Fatal(err)
	}
	n.log = l
	t.Cleanup(func() {
		if err := n.Stop(); err != nil {
			t.Error(err)
		}
	})
	return n, load, log
}

// linked returns an edge whose link the function begin starts. begin may be nil.
func linked(begin func(*Node) (*Link, error)) Program {
	p := Program{Program: config.Edge}
	if begin != nil {
		p.Hooks = func(n *Node) Hooks { return Hooks{StartLink: func() (*Link, error) { return begin(n) }} }
	}
	return p
}

type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

const head = "listen: \"127.0.0.1:-1\"\n"

func TestReloadApplies(t *testing.T) {
	dir := t.TempDir()
	n, load, log := startNode(t, head+fmt.Sprintf("pid_file: %q\nports_file_dir: %q\n", dir+"/a.pid", dir))
	pid := func(name string) bool {
		_, err := os.Stat(filepath.Join(dir, name))
		return err == nil
	}
	if text, err := os.ReadFile(portsFile(dir)); err != nil || string(text) != fmt.Sprintf(`{"nats":[%q]}`, n.Broker.ClientURL()) {
		t.Errorf("ports file: %s, %v", text, err)
	}
	n.Log.Debug("unseen")
	next, err := load(head + fmt.Sprintf(`
		pid_file: %q
		debug: true
		log_format: json
		jetstream { enabled: false, max_mem: 1M, max_file: 2M, compress_exports: true }
		max_payload: 2
		max_connections: 7
		mappings { a: b }
		authorization { user: u, password: p }
		max_closed_clients: 5
	`, dir+"/b.pid"))
	if err != nil {
		t.Fatal(err)
	}
	changed, err := n.Reload(next)
	want := []string{"jetstream.max_mem", "jetstream.max_file", "jetstream.compress_exports", "log_format", "max_payload", "max_connections", "mappings", "authorization", "debug", "pid_file", "ports_file_dir"}
	if err != nil || !slices.Equal(changed, want) {
		t.Errorf("changed %q, %v; want %q", changed, err, want)
	}
	n.Log.With("a", "b\u009b").Debug("seen")
	if text := log.String(); strings.Contains(text, "unseen") || !strings.Contains(text, `"msg":"seen","a":"b\u009b"}`) {
		t.Errorf("log: %s", text)
	}
	if pid("a.pid") || !pid("b.pid") {
		t.Error("the pid file did not move")
	}
	if _, err := os.Stat(portsFile(dir)); err == nil {
		t.Error("the ports file is still there")
	}
	if nc, err := nats.Connect(n.Broker.ClientURL(), nats.Timeout(testwait.Patience)); err == nil {
		nc.Close()
		t.Error("nobody needs to log in")
	}
	nc, err := nats.Connect(n.Broker.ClientURL(), nats.UserInfo("u", "p"), nats.Timeout(testwait.Patience))
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	if nc.MaxPayload() != 2 {
		t.Errorf("max_payload %d", nc.MaxPayload())
	}
	if changed, err := n.Reload(next); err != nil || len(changed) != 0 {
		t.Errorf("the same again changes %q, %v", changed, err)
	}
}

func TestReloadRefuses(t *testing.T) {
	n, load, _ := startNode(t, head+"server_name: a\nmax_payload: 100\n")
	before := n.Config()
	next, err := load("max_payload: 7\nlisten: \"127.0.0.1:4999\"\njetstream {\n  store_dir: /nowhere\n}\n\nexports: [ X ]\n")
	if err != nil {
		t.Fatal(err)
	}
	_, err = n.Reload(next)
	const what = ": cannot change while the program runs; restart it, or restore the previous value; nothing is reloaded"
	want := strings.Join([]string{
		"FILE:2: listen" + what,
		"FILE: server_name" + what,
		"FILE:3: jetstream" + what,
		"FILE:4: jetstream.store_dir" + what,
	}, "\n")
	if err == nil || strings.ReplaceAll(err.Error(), next.Path, "FILE") != want {
		t.Errorf("got\n%v\nwant\n%s", err, want)
	}
	if ExitCode(err) != ExitConfig {
		t.Errorf("exit code %d", ExitCode(err))
	}
	// A setting that cannot be applied also leaves everything unchanged.
	for _, text := range []string{
		head + "server_name: a\nmax_payload: 7\nports_file_dir: /does/not/exist\n",
	} {
		if next, err = load(text); err != nil {
			t.Fatal(err)
		}
		if _, err := n.Reload(next); err == nil {
			t.Errorf("reloaded %q", text)
		}
	}
	nc, err := nats.Connect(n.Broker.ClientURL(), nats.Timeout(testwait.Patience))
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	if nc.MaxPayload() != 100 || n.Config() != before {
		t.Errorf("something changed: max_payload %d", nc.MaxPayload())
	}
	n.reload(func() (*config.Config, error) { return nil, errors.New("x") })
}

// fakeLink returns a link that shows its name in the status.
func fakeLink(name string, closer func(context.Context) error) *Link {
	return &Link{Describe: func(st *admin.Status) { st.Hub = &link.EdgeStatus{EdgeID: name} }, Close: closer}
}

// TestStopWithBusyLink checks that a graceful stop succeeds even if the link does not close in
// time, as with a slow disk.
func TestStopWithBusyLink(t *testing.T) {
	t.Parallel() // run in parallel, because the test only waits for a timeout
	var log *lockedBuffer
	slow := fakeLink("", func(ctx context.Context) error { return CloseWithin(ctx, "slow link", func() error { select {} }) })
	t.Run("", func(t *testing.T) { // the subtest's cleanup stops the node, and fails the test if Stop fails
		_, _, log = startLinked(t, "port: -1", func(*Node) (*Link, error) { return slow, nil })
	})
	if got := log.String(); !strings.Contains(got, "the link did not close in time") {
		t.Errorf("the log says only\n%s", got)
	}
}

// A status request during startup or shutdown gets an error that says so.
func TestStatusDuringStartAndStop(t *testing.T) {
	var heard []string
	dir := t.TempDir()
	ask := func() {
		_, err := admin.Socket{Path: filepath.Join(dir, admin.SocketName)}.Ask(t.Context())
		if !errors.Is(err, admin.ErrBusy) {
			t.Errorf("got %v", err)
			return
		}
		heard = append(heard, strings.Fields(err.Error())[8])
	}
	cfg := config.Default()
	cfg.Host, cfg.Port, cfg.JetStream.Enabled, cfg.JetStream.StoreDir = "127.0.0.1", -1, true, dir
	n, err := Start(linked(func(*Node) (*Link, error) {
		ask()
		return fakeLink("", func(context.Context) error { ask(); return nil }), nil
	}), cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	if st, err := (admin.Socket{Path: SocketPath(cfg)}).Ask(t.Context()); err != nil || st.PID != os.Getpid() {
		t.Errorf("between: %v", err)
	}
	if err := n.Stop(); err != nil {
		t.Error(err)
	}
	if want := []string{"starting", "stopping"}; !slices.Equal(heard, want) {
		t.Errorf("heard %q, want %q", heard, want)
	}
	if _, err := (admin.Socket{Path: SocketPath(cfg)}).Ask(t.Context()); !errors.Is(err, admin.ErrNotRunning) {
		t.Errorf("after the stop: %v", err)
	}
}

// A restart of the link waits for the old link as long as it takes, but does not keep the node from stopping.
func TestStopEndsARestartOfTheLink(t *testing.T) {
	closing := make(chan struct{})
	restarted := make(chan error, 1)
	t.Cleanup(func() { // runs after the node has stopped
		if err := <-restarted; !errors.Is(err, ErrStopping) {
			t.Errorf("the restart ended with %v", err)
		}
	})
	n, _, _ := startLinked(t, head+"hub { url: \"quic://a\" }\n", func(*Node) (*Link, error) {
		return fakeLink("quic://a", func(ctx context.Context) error {
			close(closing)
			<-ctx.Done()
			return ctx.Err()
		}), nil
	})
	go func() { restarted <- n.RestartLink() }()
	<-closing
}

// TestReloadOfTheLink checks that a reload closes the old link before it starts the new one. If
// the new one cannot start, nothing changes.
func TestReloadOfTheLink(t *testing.T) {
	var events []string
	unsaved := false
	n, load, log := startLinked(t, head+"hub { url: \"quic://a\" }\n", func(n *Node) (*Link, error) {
		name := "none"
		if u := n.Config().Uplink; u != nil {
			name = u.URLs[0]
		}
		if name == "quic://wrong" {
			events = append(events, "refuse "+name)
			return nil, errors.New("no such hub")
		}
		events = append(events, "begin "+name)
		if name == "none" {
			return nil, nil
		}
		if unsaved {
			return fakeLink(name, func(context.Context) error { return errors.New("the disk is full") }), nil
		}
		return fakeLink(name, func(context.Context) error { events = append(events, "end "+name); return nil }), nil
	})
	for _, tc := range []struct {
		conf    string
		unsaved bool // the new link will fail to save its state
		changed string
		err     string
		events  []string
		hub     string // the hub that the status shows afterwards
	}{
		{conf: "hub { url: \"quic://a\" }\nmax_payload: 5", changed: "max_payload", hub: "quic://a"},
		{conf: "hub { url: \"quic://b\" }\nmax_payload: 6", changed: "hub max_payload", events: []string{"end quic://a", "begin quic://b"}, hub: "quic://b"},
		{conf: "hub { url: \"quic://b\", user: u, password: p }\nmax_payload: 6", changed: "hub", events: []string{"end quic://b", "begin quic://b"}, hub: "quic://b"},
		{conf: "hub { url: \"quic://wrong\" }\nmax_payload: 7", err: "no such hub", events: []string{"end quic://b", "refuse quic://wrong", "begin quic://b"}, hub: "quic://b"},
		{conf: "hub { url: \"quic://c\" }\nlisten: \"127.0.0.1:4999\"", err: "listen: cannot change", hub: "quic://b"},
		{conf: "hub { url: \"quic://c\" }\nports_file_dir: /does/not/exist", err: "ports_file_dir", hub: "quic://b"},
		{conf: "max_payload: 6", changed: "hub", events: []string{"end quic://b", "begin none"}},
		{conf: "hub { url: \"quic://d\" }\nmax_payload: 6", unsaved: true, changed: "hub", events: []string{"begin quic://d"}, hub: "quic://d"},
		{conf: "max_payload: 6", changed: "hub", events: []string{"begin none"}},
	} {
		events, unsaved = nil, tc.unsaved
		text := tc.conf
		if !strings.Contains(text, "listen") {
			text = head + text
		}
		next, err := load(text)
		if err != nil {
			t.Fatal(err)
		}
		before := n.Config()
		changed, err := n.Reload(next)
		if got := strings.Join(changed, " "); got != tc.changed || (err == nil) != (tc.err == "") || err != nil && !strings.Contains(err.Error(), tc.err) {
			t.Errorf("%s: changed %q, %v", tc.conf, got, err)
		}
		if want := map[bool]*config.Config{true: next, false: before}[tc.err == ""]; n.Config() != want {
			t.Errorf("%s: runs with %+v", tc.conf, n.Config())
		}
		if !slices.Equal(events, tc.events) {
			t.Errorf("%s: %q, want %q", tc.conf, events, tc.events)
		}
		hub := ""
		if st := n.Status(); st.Hub != nil {
			hub = st.Hub.EdgeID
		}
		if hub != tc.hub {
			t.Errorf("%s: the link is %q", tc.conf, hub)
		}
	}

	// `edge join` or a user of the system account may request a reload while the node is stopping.
	// Such a reload must be refused.
	n.leaving.Store(new(time.Now()))
	next, err := load(head + `hub { url: "quic://e" }`)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := n.Reload(next); !errors.Is(err, ErrStopping) || n.uplink.Load() != nil {
		t.Errorf("a reload during the stop: %v, link %v", err, n.uplink.Load())
	}
	if err := n.RestartLink(); !errors.Is(err, ErrStopping) || n.uplink.Load() != nil {
		t.Errorf("a restart of the link during the stop: %v, link %v", err, n.uplink.Load())
	}
	if strings.Contains(log.String(), "link is down") {
		t.Errorf("log: %s", log)
	}
}

// If a reload fails after Stop has begun, the old configuration must be restored, because Stop
// removes the files that the configuration names.
func TestFailedReloadIsUndoneDuringStop(t *testing.T) {
	head := fmt.Sprintf("%slog_file: %q\n", head, os.DevNull)
	n, load, _ := startLinked(t, head+`hub { url: "quic://a" }`, func(n *Node) (*Link, error) {
		if n.Config().Uplink.URLs[0] == "quic://b" {
			n.leaving.Store(new(time.Now()))
		}
		return nil, nil
	})
	next, err := load(head + `hub { url: "quic://b" }`)
	if err != nil {
		t.Fatal(err)
	}
	next.Log.File = t.TempDir() // a directory cannot be opened as the log
	before := n.Config()
	if _, err := n.Reload(next); err == nil || !strings.Contains(err.Error(), next.Log.File) || n.Config() != before {
		t.Errorf("error %v, configuration restored: %t", err, n.Config() == before)
	}
}

func TestLogTimes(t *testing.T) {
	var out lockedBuffer
	l, err := newLogger(config.Logging{Time: true, UTC: true, Format: "text"}, &out)
	if err != nil {
		t.Fatal(err)
	}
	r := slog.NewRecord(time.Date(2030, 1, 2, 3, 4, 5, 0, time.FixedZone("", 7200)), slog.LevelInfo, "x", 0)
	for _, tc := range []struct {
		c    config.Logging
		want string
	}{
		{config.Logging{Time: true, UTC: true, Format: "text"}, "time=2030-01-02T01:04:05.000Z level=INFO msg=x\n"},
		{config.Logging{Time: true, Format: "text"}, "time=2030-01-02T03:04:05.000+02:00 level=INFO msg=x\n"},
		{config.Logging{UTC: true, Format: "json"}, "{\"level\":\"INFO\",\"msg\":\"x\"}\n"},
	} {
		out.b.Reset()
		if err := l.set(tc.c); err != nil {
			t.Fatal(err)
		}
		if err := l.Handler().Handle(context.Background(), r); err != nil || out.String() != tc.want {
			t.Errorf("%+v: %q, %v", tc.c, out.String(), err)
		}
	}
}

// TestLameDuckSignals checks that SIGINT cuts lame duck mode short, and SIGTERM does not.
func TestLameDuckSignals(t *testing.T) {
	n, load, log := startNode(t, head+"lame_duck_duration: \"2h\"\nlame_duck_grace_period: \"1h\"\n")
	nc, err := nats.Connect(n.Broker.ClientURL(), nats.NoReconnect(), nats.Timeout(testwait.Patience))
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	signals := make(chan os.Signal) // unbuffered, so each signal is received before the next is sent
	done := make(chan error, 1)
	go func() { done <- n.run(signals, func() (*config.Config, error) { return load(head + "debug: true\n") }) }()
	for _, sig := range []os.Signal{syscall.SIGHUP, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGUSR2, syscall.SIGTERM, os.Interrupt} {
		select {
		case signals <- sig:
		case err := <-done:
			t.Fatalf("ended before %v: %v", sig, err)
		}
	}
	if err := <-done; err != nil {
		t.Error(err)
	}
	var at int
	for _, want := range []string{
		`msg="configuration reloaded" changed=`, `msg="log file reopened"`, `msg="lame duck: no new clients are accepted" clients=1`,
		`msg="lame duck: the program is already stopping" signal=terminated`, "msg=stopping signal=interrupt", "msg=stopped",
	} {
		i := strings.Index(log.String()[at:], want)
		if i < 0 {
			t.Fatalf("log lacks %q in its place:\n%s", want, log.String())
		}
		at += i
	}
}

// TestFailureDuringStop checks that a storage failure during a graceful stop is still reported.
func TestFailureDuringStop(t *testing.T) {
	n, _, log := startNode(t, head)
	n.failed <- syscall.EIO
	err := n.stop(make(chan os.Signal), "terminated")
	if ExitCode(err) != ExitStorage || !errors.Is(err, syscall.EIO) {
		t.Errorf("exit code %d, %v", ExitCode(err), err)
	}
	if strings.Contains(log.String(), "msg=stopped") {
		t.Errorf("logged:\n%s", log)
	}
}

func TestLogRotation(t *testing.T) {
	path := filepath.Join(t.TempDir(), "edge.log")
	l, err := openLog(config.Logging{File: path, SizeLimit: 100, MaxFiles: 3})
	if err != nil {
		t.Fatal(err)
	}
	other := path + ".not-one-of-them"
	if err := os.WriteFile(other, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	line := []byte(strings.Repeat("x", 39) + "\n")
	for range 20 {
		if n, err := l.Write(line); n != len(line) || err != nil {
			t.Fatal(n, err)
		}
	}
	old, err := rotated(path)
	if err != nil || len(old) != 2 {
		t.Fatalf("%q, %v", old, err)
	}
	for _, name := range append(old, path) {
		text, err := os.ReadFile(name)
		if err != nil || len(text) != 80 {
			t.Errorf("%s: %d bytes, %v", name, len(text), err)
		}
	}
	if _, err := os.Stat(other); err != nil {
		t.Error(err)
	}
	// A line longer than the limit is written, in a file of its own.
	if _, err := l.Write(bytes.Repeat([]byte("y"), 500)); err != nil {
		t.Fatal(err)
	}
	if text, err := os.ReadFile(path); err != nil || len(text) != 500 {
		t.Errorf("%d bytes, %v", len(text), err)
	}
	// Without a limit the log is not rotated. A new name opens a new file.
	next := filepath.Join(filepath.Dir(path), "next.log")
	if err := l.set(config.Logging{File: next}); err != nil {
		t.Fatal(err)
	}
	for range 20 {
		_, _ = l.Write(line)
	}
	if text, err := os.ReadFile(next); err != nil || len(text) != 800 {
		t.Errorf("%d bytes, %v", len(text), err)
	}
	if err := l.set(config.Logging{File: "/does/not/exist/x.log"}); err == nil {
		t.Error("a file that cannot be")
	}
	if _, err := l.Write(line); err != nil {
		t.Errorf("after that: %v", err)
	}
}

// Rotation renames the target of a symbolic link, but never a file that another process opened for
// the program. A removed log file is recreated.
func TestLogRotationOfLinks(t *testing.T) {
	dir := t.TempDir()
	line := []byte(strings.Repeat("x", 59) + "\n")
	log := func(path string) *logFile {
		l, err := openLog(config.Logging{File: path, SizeLimit: 100})
		if err != nil {
			t.Fatal(err)
		}
		for range 3 {
			_, _ = l.Write(line)
		}
		return l
	}
	path, target := filepath.Join(dir, "link"), filepath.Join(dir, "sub", "edge.log")
	if err := errors.Join(os.Mkdir(filepath.Dir(target), 0o700), os.Symlink(filepath.Join("sub", "edge.log"), path)); err != nil {
		t.Fatal(err)
	}
	l := log(path)
	old, err := rotated(target)
	if fi, lerr := os.Lstat(path); err != nil || lerr != nil || fi.Mode()&fs.ModeSymlink == 0 || len(old) != 2 {
		t.Errorf("moved aside: %q, %v; link: %v", old, err, lerr)
	}

	if err := os.Remove(target); err != nil {
		t.Fatal(err)
	}
	l.seen = time.Time{} // make the log check its file again, as if a second had passed
	_, _ = l.Write(line)
	if text, err := os.ReadFile(target); err != nil || len(text) != len(line) {
		t.Errorf("after its removal: %d bytes, %v", len(text), err)
	}

	// This resembles /dev/stdout when a service manager has redirected it to a file.
	opened, err := os.Create(filepath.Join(dir, "out"))
	if err != nil {
		t.Fatal(err)
	}
	defer opened.Close()
	stdout := filepath.Join(dir, "stdout")
	if err := os.Symlink(fmt.Sprintf("/proc/self/fd/%d", opened.Fd()), stdout); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(stdout); err != nil {
		return // there is no /proc
	}
	log(stdout)
	if text, err := os.ReadFile(opened.Name()); err != nil || len(text) != 3*len(line) {
		t.Errorf("standard output has %d bytes, %v", len(text), err)
	}
}

// A reload that names the same pid file by another path does not remove the file.
func TestReloadOfThePIDFile(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "edge.pid")
	n, load, _ := startNode(t, "listen: \"127.0.0.1:-1\"\npid_file: \""+path+"\"\n")
	for i, name := range []string{dir + "/./edge.pid", dir + "/other.pid"} {
		next, err := load("listen: \"127.0.0.1:-1\"\npid_file: \"" + name + "\"\n")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := n.Reload(next); err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(path); (err == nil) != (i == 0) {
			t.Errorf("after a change to %s: %v", name, err)
		}
		if text, err := os.ReadFile(name); err != nil || string(text) != fmt.Sprintln(os.Getpid()) {
			t.Errorf("%s holds %q: %v", name, text, err)
		}
	}
}
