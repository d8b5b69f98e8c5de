package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

const (
	peerNATS    = "nats-server"
	peerPetiole = "petiole"
)

// env is the environment of one benchmark case: a server that was started on an empty store, and
// the settings for the load.
type env struct {
	peer     string
	binary   string
	dir      string // directory with the server's configuration and log, and its store in the subdirectory "js"
	addr     string
	mqttAddr string
	wsAddr   string // empty unless the clients use WebSocket or HTTP
	mu       sync.Mutex
	proc     *rig.Process // guarded by mu; nil before the first start
	expired  bool         // guarded by mu; true once the time limit has passed, after which no server may be started
	url      string
	ready    time.Duration // time from the process's creation to its first PONG
	duration time.Duration
	messages int  // number of messages in a busy stream
	backup   int  // megabytes in a stream that is backed up
	accounts int  // number of accounts with clients; 0: no accounts
	replicas int  // replicas of the stream; 0: the default
	window   int  // publishes in flight; 0: asyncWindow
	far      *env // the node to which subscribers connect; nil if that is this node
	conns    []*nats.Conn
	raws     []*rawConn
	clients  time.Duration // the clients' CPU time during the measurement

	csv         string                     // the flag -csv
	tillSecret  string                     // as in benchCase
	compression jetstream.StoreCompression // of the stream
	payload     func(i int) []byte         // of asynchronous publishes; nil: 128 zeros
}

// start starts the server and returns when it answers.
func (e *env) start() (err error) {
	e.mu.Lock()
	if e.expired {
		e.mu.Unlock()
		return context.DeadlineExceeded
	}
	proc, err := rig.Start(e.peer, filepath.Join(e.dir, "log"), e.binary, "-c", filepath.Join(e.dir, confName))
	if err == nil {
		e.proc = proc
	}
	e.mu.Unlock()
	if err != nil || e.peer == peerMosquitto { // env.dialMQTT waits for mosquitto
		return err
	}
	if err := rig.WaitReady(e.proc, e.addr, 2*time.Minute); err != nil {
		return err
	}
	e.ready = time.Since(e.proc.Started())
	return e.neighbours()
}

// users returns the accounts part of the configuration. Anonymous clients and the till belong to
// the first account.
func (e *env) users() string {
	if e.accounts == 0 && e.tillSecret == "" {
		return ""
	}
	var b strings.Builder
	b.WriteString("no_auth_user: user0\naccounts {\n")
	for i := range max(1, e.accounts) {
		till := when(i == 0 && e.tillSecret != "", fmt.Sprintf(", { user: %s, password: %q }", tillUser, e.tillSecret))
		fmt.Fprintf(&b, "  A%d { jetstream: enabled, users: [ { user: user%d, password: p }%s ] }\n", i, i, till)
	}
	b.WriteString("}\n")
	return b.String()
}

// neighbours connects a client in each account but the first. Each subscribes to all subjects of
// its account.
func (e *env) neighbours() error {
	for i := 1; i < e.accounts; i++ {
		nc, err := e.connect(nats.UserInfo(fmt.Sprint("user", i), "p"))
		if err != nil {
			return err
		}
		if _, err = nc.Subscribe(">", func(*nats.Msg) {}); err == nil {
			err = nc.Flush()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// kill kills the server, which also unblocks its clients.
func (e *env) kill() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.expired = true
	if e.proc != nil {
		e.proc.Kill()
	}
}

// stop closes the clients and stops the server cleanly.
func (e *env) stop() error {
	for _, nc := range e.conns {
		nc.Close()
	}
	for _, r := range e.raws {
		_ = r.Close()
	}
	e.conns, e.raws = nil, nil
	return e.proc.Stop(2 * time.Minute)
}

func (e *env) store() string { return filepath.Join(e.dir, "js") }

const confName = "server.conf"

// connect opens a client connection that is closed when the repetition ends.
func (e *env) connect(opts ...nats.Option) (*nats.Conn, error) {
	nc, err := nats.Connect(e.url, append(opts, nats.Timeout(5*time.Second), nats.MaxReconnects(0))...)
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", e.url, err)
	}
	e.conns = append(e.conns, nc)
	return nc, nil
}

func (e *env) connectN(n int) ([]*nats.Conn, error) {
	out := make([]*nats.Conn, n)
	for i := range out {
		var err error
		if out[i], err = e.connect(); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// runOnce starts a server on an empty store, runs the case once, and stops the server. A case
// returns its own metrics. runOnce adds the CPU time per message and the resident memory, so that
// every case reports them the same way.
func runOnce(ctx context.Context, c benchCase, peer, binary, work string, o *options) (ms []metric, err error) {
	dir, err := os.MkdirTemp(work, c.name+"-"+peer+"-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	if c.runner != nil {
		return c.runner(ctx, c, peer, binary, dir, o)
	}
	if c.name == caseDrain {
		return runDrain(ctx, c.replay, peer, binary, dir, o)
	}
	if c.replay != nil {
		return runReplay(ctx, c.replay, peer, binary, dir, o)
	}
	if c.hop != "" {
		return runHop(ctx, c, peer, binary, dir, o)
	}
	if c.replicated {
		return runReplicated(ctx, c, peer, binary, dir, o)
	}
	port, err := rig.FreePort()
	if err != nil {
		return nil, err
	}
	syncLine := ""
	if c.syncAlways || peer == peerPetiole {
		syncLine = "sync_interval: always"
	}
	e := &env{peer: peer, binary: binary, dir: dir, addr: rig.Addr(port), url: "nats://" + rig.Addr(port), duration: o.duration, csv: o.csv, messages: o.messages, backup: o.backup, accounts: c.accounts}
	e.tillSecret = c.tillSecret
	conf := fmt.Sprintf("listen: %q\nserver_name: bench\njetstream {\n  store_dir: %q\n  %s\n}\n%s\n%s", e.addr, e.store(), syncLine, c.conf, e.users())
	if c.ws || (c.http && peer == peerPetiole) {
		if conf, err = e.withWebSocket(conf, when(c.http, "http: true")); err != nil {
			return nil, err
		}
	}
	if c.mqtt {
		if conf, err = e.withMQTT(conf, ""); err != nil {
			return nil, err
		}
	}
	if _, err := rig.WriteFile(dir, confName, conf); err != nil {
		return nil, err
	}
	defer e.kill()
	// Set a time limit, after which the server is killed. Some client calls cannot be canceled, and
	// end only that way.
	ctx, cancel := context.WithTimeout(ctx, 4*o.duration+30*time.Second+c.extra*time.Duration(max(1, o.messages/1_000_000)))
	defer cancel()
	defer context.AfterFunc(ctx, e.kill)()
	if err := e.start(); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, e.stop()) }()
	ms, messages, cpu, err := c.run(ctx, e)
	if err != nil {
		return nil, err
	}
	u, err := e.proc.Usage()
	if err != nil {
		return nil, err
	}
	if messages > 0 {
		ms = append(ms,
			metric{metricCPU, "us/msg", "less", cpu.Seconds() * 1e6 / float64(messages)},
			metric{"clients' CPU", "us/msg", "less", e.clients.Seconds() * 1e6 / float64(messages)})
	}
	return append(ms,
		metric{metricRSS, "MiB", "less", float64(u.RSS) / (1 << 20)},
		metric{metricAnon, "MiB", "less", float64(u.Anon) / (1 << 20)}), nil
}
