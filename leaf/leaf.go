// Package leaf runs an edge inside another Go program. An edge is a NATS server with durable
// JetStream that can send exported streams to a hub. Clients in the same process need no network:
//
//	l, err := leaf.New(leaf.Config{StoreDir: "/var/lib/till"})
//	...
//	done := make(chan error, 1)
//	go func() { done <- l.Run(ctx) }()
//	select {
//	case <-l.Ready():
//	case err := <-done: // for example, the store is in use
//		return err
//	}
//	nc, err := nats.Connect("", nats.InProcessServer(l))
//
// The package's example is a complete program of this kind. To use the module, point go.mod at a
// copy of its repository:
//
//	go mod edit -require petiole@v0.0.0 -replace petiole=/path/to/petiole && go mod tidy
//
// A leaf is the same server as the edge program. Settings that [Config] lacks can be given in a
// configuration file. Unlike the edge program, a leaf never forces a garbage collection, so it
// returns memory to the system later.
package leaf

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"petiole/internal/config"
	"petiole/internal/fleet/plan"
	"petiole/node"
	"petiole/node/uplink"
)

// Config configures a [Leaf]. The zero value is an in-memory server for clients in the same process
// only.
type Config struct {
	// File is an optional configuration file of the edge program. The other fields override it
	// unless they are zero.
	File string
	// Listen is the "host:port" for clients outside the process. Port -1 lets the system choose. If
	// Listen is empty, File decides; without File the leaf does not listen.
	Listen string
	Name   string // server name; empty: a generated ID
	// StoreDir is the directory of JetStream's store. If it is empty, File decides; without File,
	// JetStream is off.
	StoreDir string
	// SyncInterval is the time between syncs to disk. Zero means a sync before each
	// acknowledgement. Otherwise a power cut can lose the messages that were acknowledged within
	// the last interval.
	SyncInterval time.Duration
	MaxPayload   int // maximum size of a message in bytes; 0 means 1 MiB

	Hub     *Hub     // the hub to connect to; if nil, the hub in File is used, or else the one joined with `edge join -sd StoreDir`, if any
	Exports []Export // streams to send to the hub
	Live    []Live   // subjects that cross the link as they are published; added to those in File
	Imports []Import // streams of the hub that the leaf keeps a copy of; added to those in File

	Log *slog.Logger // nil discards the log

	// Token is an invitation that `hub invite` has printed. It needs StoreDir, and is ignored once the leaf has a hub.
	// The leaf joins in the background, retries until the hub answers, and then runs the hub's plan. Until then, no stream
	// stores that plan's subjects. Log and `edge status -sd StoreDir` report a token that the hub refuses.
	Token string
}

// Hub describes how to connect to a hub.
type Hub struct {
	URLs           []string // "quic://host:port"
	User, Password string
	NkeySeedFile   string // file with an nkey seed to log in with, instead of user and password
	CAFile         string // file with the certificate authority that verifies the hub
	ServerName     string // name in the hub's certificate, if it is not the URL's host
	Pinned         string // instead of CAFile: fingerprints of the hub's certificate, "sha256:...", separated by spaces
	Credentials    string // file with a user's JWT and seed, instead of user and password
}

// Export names a local stream and its target stream at the hub. An empty To means the same name.
// The stream belongs to the global account; use File to export the streams of other accounts.
type Export struct {
	Stream, To string
	Priority   string // "high", "normal" or "low"; empty: normal
	Schedule   string // the local hours in which messages are sent, such as "22:00-06:00"; empty: always
	Reduce     string // a rule by which only changes or summaries are sent, such as "every=1h"; empty: none
}

// Live names subjects whose messages cross the link without being stored. Set exactly one of Up,
// Down and Broadcast. The hub has to permit them.
type Live struct {
	Up        string // from this edge to the hub
	Down      string // from the hub to this edge
	Broadcast string // like Down, but without a prefix, and queue groups get a copy at every edge
	Prefix    string // is put before the subject at the hub
	Priority  string // "high", "normal" or "low"; empty: normal
	NoRetain  bool   // retained MQTT messages cross only to subscribers, like other messages
}

// Import names a stream of the hub that the leaf keeps a copy of. The hub has to permit it.
type Import struct {
	Stream string // the stream's name, such as "KV_CONFIG" for the key-value bucket CONFIG
	Filter string // the subjects to copy, or the keys for a key-value bucket; empty means all

	Priority, Schedule string // as in [Export]
	MaxBytes           int64  // the size at which the copy stops growing; 0: none
}

// Errors of a [Leaf].
var (
	// ErrNotRunning reports that the leaf is not ready yet, or has stopped.
	ErrNotRunning = errors.New("the leaf is not running")
	// ErrStarted reports that Run has already been called.
	ErrStarted = errors.New("the leaf was started already")
	// ErrStorage reports that the store has failed. Nothing was acknowledged after the failure. A
	// new Leaf recovers from disk.
	ErrStorage = errors.New("storage failed")
)

// Leaf is an edge in this process. It implements nats.InProcessConnProvider.
type Leaf struct {
	given Config
	cfg   *config.Config
	log   *slog.Logger
	ready chan struct{}

	mu      sync.Mutex
	started bool
	node    *node.Node // nil unless the leaf is running
}

// New validates cfg and reads the files that it names. It does not open the store or start the
// server.
func New(cfg Config) (*Leaf, error) {
	c, err := cfg.load()
	if err != nil {
		return nil, err
	}
	if err := checkToken(cfg.Token, c); err != nil {
		return nil, fmt.Errorf("leaf: Token: %w", err)
	}
	l := &Leaf{given: cfg, cfg: c, log: cfg.Log, ready: make(chan struct{})}
	if l.log == nil {
		l.log = slog.New(slog.DiscardHandler)
	}
	return l, nil
}

// checkToken returns an error if the leaf needs the token, and cannot use it.
func checkToken(token string, c *config.Config) error {
	if token == "" || c.Uplink != nil {
		return nil
	}
	if !c.JetStream.Enabled || c.JetStream.StoreDir == "" {
		return errors.New("a leaf keeps its hub in its store: set StoreDir")
	}
	_, err := uplink.ReadToken(token)
	return err
}

// load returns the node's configuration, with the hub that the store has joined.
func (cfg *Config) load() (*config.Config, error) {
	c := config.Default()
	c.NoListen = true
	if cfg.File != "" {
		var err error
		if c, err = config.Load(cfg.File, config.Edge); err != nil {
			return nil, err
		}
	}
	if cfg.Listen != "" {
		host, port, err := config.HostPort(cfg.Listen)
		if err != nil {
			return nil, fmt.Errorf("leaf: Listen %q: %w", cfg.Listen, err)
		}
		c.NoListen = false
		c.Port = port
		if host != "" {
			c.Host = host
		}
	}
	if cfg.Name != "" {
		c.ServerName = cfg.Name
	}
	if cfg.StoreDir != "" {
		c.JetStream.Enabled, c.JetStream.StoreDir = true, cfg.StoreDir
	}
	if cfg.SyncInterval != 0 {
		c.JetStream.SyncInterval = cfg.SyncInterval
	}
	if cfg.MaxPayload != 0 {
		c.MaxPayload = cfg.MaxPayload
	}
	if h := cfg.Hub; h != nil {
		c.Uplink = &config.Uplink{
			URLs: h.URLs, User: h.User, Password: h.Password, NkeySeedFile: h.NkeySeedFile,
			CAFile: h.CAFile, ServerName: h.ServerName, Pinned: h.Pinned, Credentials: h.Credentials,
		}
	}
	for _, e := range cfg.Exports {
		if e.To == "" {
			e.To = e.Stream
		}
		if !config.ValidStreamName(e.Stream) || !config.ValidStreamName(e.To) {
			return nil, fmt.Errorf("leaf: export %q to %q: not the name of a stream", e.Stream, e.To)
		}
		priority, schedule, err := parseTiming(e.Priority, e.Schedule)
		if err != nil {
			return nil, fmt.Errorf("leaf: export %q: %w", e.Stream, err)
		}
		x := config.Export{Stream: e.Stream, To: e.To, Priority: priority, Schedule: schedule}
		if e.Reduce != "" {
			x.Reduce, err = plan.ParseRule(e.Reduce)
		}
		if err := errors.Join(err, x.CheckRule(c.Exports)); err != nil {
			return nil, fmt.Errorf("leaf: export %q: %w", e.Stream, err)
		}
		c.Exports = append(c.Exports, x)
	}
	if err := addEntries(&c.Link, cfg); err != nil {
		return nil, fmt.Errorf("leaf: %w", err)
	}
	uplink.AddJoinedHub(c)
	switch {
	case cfg.SyncInterval < 0:
		return nil, fmt.Errorf("leaf: SyncInterval %v is negative", cfg.SyncInterval)
	case len(c.Exports) > 0 && !c.JetStream.Enabled:
		return nil, errors.New("leaf: streams can only be exported with JetStream: set StoreDir")
	case c.UsesLink() && !c.JetStream.Enabled:
		return nil, errors.New("leaf: the link to a hub needs JetStream: set StoreDir")
	}
	return c, nil
}

// addEntries adds the live entries and imports of cfg to those from the file.
func addEntries(to *plan.Local, cfg *Config) error {
	for _, l := range cfg.Live {
		priority, err := plan.ParsePriority(l.Priority)
		if err != nil {
			return err
		}
		to.Live = append(to.Live, plan.Live{Up: l.Up, Down: l.Down, Broadcast: l.Broadcast, Prefix: l.Prefix, Priority: priority, NoRetain: l.NoRetain})
	}
	for _, i := range cfg.Imports {
		priority, schedule, err := parseTiming(i.Priority, i.Schedule)
		if err != nil {
			return fmt.Errorf("import %q: %w", i.Stream, err)
		}
		to.Imports = append(to.Imports, plan.Import{Stream: i.Stream, Filter: i.Filter, Priority: priority, Schedule: schedule, MaxBytes: plan.Volume(i.MaxBytes)})
	}
	return errors.Join(plan.ValidateLive(to.Live), plan.ValidateImports(to.Imports))
}

// parseTiming parses the priority and the schedule of an export or an import. Both may be empty.
func parseTiming(priority, schedule string) (p plan.Priority, s plan.Schedule, err error) {
	if p, err = plan.ParsePriority(priority); err != nil || schedule == "" {
		return p, "", err
	}
	if s, err = plan.ParseSchedule(schedule); err != nil {
		return p, "", fmt.Errorf("schedule %q: %w", schedule, err)
	}
	return p, s, nil
}

// Run starts the leaf and serves until ctx ends. It then flushes queued messages to clients, writes
// a final checkpoint and returns nil. It returns an error if the start fails, the store fails
// ([ErrStorage]) or the shutdown fails. Run can be called only once.
func (l *Leaf) Run(ctx context.Context) error {
	l.mu.Lock()
	if l.started {
		l.mu.Unlock()
		return ErrStarted
	}
	l.started = true
	l.mu.Unlock()
	for _, w := range l.cfg.Warnings {
		l.log.Warn("configuration warning", "at", w.String())
	}
	var link *uplink.Uplink
	edge := uplink.Edge()
	edge.Hooks = func(n *node.Node) node.Hooks {
		link = uplink.New(n)
		return link.Hooks()
	}
	node, err := node.Start(edge, l.cfg, l.log)
	if err != nil {
		return fmt.Errorf("leaf: %w", err)
	}
	l.mu.Lock()
	l.node = node
	l.mu.Unlock()
	close(l.ready)
	stopJoining := l.startJoining(ctx, node, link)
	var failure error
	select {
	case <-ctx.Done():
	case err := <-node.Failed():
		failure = fmt.Errorf("leaf: %w: %w", ErrStorage, err)
	}
	stopJoining()
	l.mu.Lock()
	l.node = nil
	l.mu.Unlock()
	if err := node.Stop(); err != nil && failure == nil {
		return fmt.Errorf("leaf: stop: %w", err)
	}
	return failure
}

// startJoining uses the token in the background, if the leaf needs it. stop waits for the end of that.
func (l *Leaf) startJoining(ctx context.Context, node *node.Node, link *uplink.Uplink) (stop func()) {
	if l.given.Token == "" || l.cfg.Uplink != nil {
		return func() {}
	}
	node.SetLoader(l.given.load) // a join takes effect by a reload
	ctx, cancel := context.WithCancel(ctx)
	var joining sync.WaitGroup
	joining.Go(func() { link.JoinIfNew(ctx, l.given.Token, "Config.Token") })
	return func() {
		cancel()
		joining.Wait()
	}
}

// Ready returns a channel that is closed when the store has recovered and clients can connect. The
// channel stays open if Run fails before that.
func (l *Leaf) Ready() <-chan struct{} { return l.ready }

func (l *Leaf) running() *node.Node {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.node
}

// ClientURL returns the URL for clients outside the process. It is empty if the leaf does not
// listen or is not running.
func (l *Leaf) ClientURL() string {
	if n := l.running(); n != nil {
		return n.Broker.ClientURL()
	}
	return ""
}

// InProcessConn returns a connection for a client in this process. The option nats.InProcessServer
// calls it. The error is [ErrNotRunning] before [Leaf.Ready] and after the leaf has stopped.
func (l *Leaf) InProcessConn() (net.Conn, error) {
	n := l.running()
	if n == nil {
		return nil, ErrNotRunning
	}
	conn, err := n.Broker.InProcessConn()
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotRunning, err)
	}
	return conn, nil
}
