package app

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/access/accounts"
	"petiole/internal/access/callout/caller"
	"petiole/internal/broker"
	"petiole/internal/compat/leafnode"
	"petiole/internal/config"
	"petiole/internal/fleet/names"
	"petiole/internal/jetstream"
	"petiole/internal/ops/admin"
	"petiole/internal/ops/monitor"
	"petiole/internal/ops/storagetool"
	"petiole/internal/ops/web"
)

// Node is a running program: broker, JetStream engine if it is on, the link
// if one is configured, and the admin socket.
type Node struct {
	Log    *slog.Logger
	Broker *broker.Server
	Engine *jetstream.Engine // nil if JetStream is off
	Names  *names.Directory  // decides which edge or leaf node has a name

	program    Program
	hooks      Hooks
	conf       atomic.Pointer[config.Config] // replaced by Reload
	log        *logger                       // nil if the caller of Start supplied the logger
	supervisor *Supervisor                   // nil without a service manager, and in an embedded node
	start      time.Time
	ready      atomic.Int64         // how long the start took, as a time.Duration; 0 while starting
	link       atomic.Pointer[Link] // nil if no link is configured, and while the link restarts
	admin      *admin.Server
	web        *web.Server                                    // nil: HTTP is off
	docs       atomic.Pointer[monitor.Documents]              // builds the monitoring documents (varz etc.) for HTTP; nil during recovery
	cluster    Cluster                                        // nil for a single server
	monitor    atomic.Pointer[monitor.Monitor]                // nil: there is no system account
	load       atomic.Pointer[func() (*config.Config, error)] // rereads the configuration; see SetLoader
	leaving    atomic.Pointer[time.Time]                      // when Stop began
	failed     chan error                                     // receives the first storage failure

	tls      atomic.Pointer[tls.Config]    // TLS configuration for clients; nil without TLS
	changing sync.Mutex                    // held by Start, a reload and Reconfigure
	refused  atomic.Pointer[admin.Refused] // describes the last configuration reload if it failed; nil otherwise

	backingUp atomic.Bool // set while an image of the store is sent to a backup

	callouts caller.Caller // sends requests to auth callout services
	operator *operatorMode // nil unless in operator mode
	mqtt     *mqttService  // nil if MQTT is off

	leafs    *leafnode.Server            // the connections to nats-servers
	leafAddr atomic.Pointer[net.TCPAddr] // nil unless leaf nodes are accepted
}

// Timeouts of the shutdown steps.
const (
	drainTimeout = 5 * time.Second
	linkTimeout  = 2 * time.Second
	// relinkTimeout is how long a reload waits for the link to end.
	relinkTimeout = 10 * time.Second
)

// Start starts a node. The store recovers before clients can connect, and clients are served before
// the link has reached the hub. The error carries an exit code.
func Start(p Program, cfg *config.Config, log *slog.Logger) (n *Node, err error) {
	n = &Node{Log: log, program: p, start: time.Now(), failed: make(chan error, 1)}
	n.Names = names.New(cfg.ClusterName())
	n.conf.Store(cfg)
	n.changing.Lock() // a change that arrives meanwhile, such as a plan from the hub, waits until Start has finished
	defer n.changing.Unlock()
	defer func() {
		if err != nil {
			n.cleanUpStart()
			n = nil
		}
	}()
	if cfg.JetStream.Enabled {
		if cfg.JetStream.StoreDir, err = StoreDir(p.Program, cfg); err != nil {
			return n, Exit(ExitConfig, err)
		}
	}
	if p.Hooks != nil {
		n.hooks = p.Hooks(n)
	}
	n.cluster = n.hooks.Cluster
	opts := brokerOptions(cfg)
	renewCertificates(&opts, cfg, log)
	n.tls.Store(opts.TLS)
	if up := cfg.Uplink; opts.ServerName == "" && up != nil {
		opts.ServerName = strings.Join(strings.Fields(up.Name), "_") // the name that the hub gave this edge, without blanks
	}
	opts.Log = log
	n.callouts.Log = log
	if err := n.setUpOperator(cfg); err != nil {
		return n, err
	}
	opts.Admit = n.admit(cfg)
	opts.AfterRead = func() {
		if n.Engine != nil {
			n.Engine.AfterRead()
		}
	}
	opts.BeforeAccept = func() {
		if n.Engine != nil {
			n.Engine.AwaitDescriptor()
		}
	}
	n.acceptWebSocketLeafs(&opts, cfg)
	if n.cluster != nil {
		n.cluster.Prepare(&opts)
	}
	if n.Broker, err = broker.New(opts); err != nil {
		return n, Exit(ExitConfig, err)
	}
	if n.leafs, err = leafnode.New(n.Broker, n.leafOptions(cfg)); err != nil {
		return n, Exit(ExitConfig, err)
	}
	go n.Broker.ID() // compute the server ID in the background, while opening the store waits for the disk
	n.Broker.AnswerSystem()
	if opts.MaxConn < min(cfg.MaxConnections, fewClients) {
		log.Warn("the open-file limit reduces max_connections; raise ulimit -n or systemd's LimitNOFILE",
			"clients", opts.MaxConn, "open_files", openFiles(), "max_connections", cfg.MaxConnections)
	}
	if err := n.serveHTTP(cfg); err != nil {
		return n, err
	}
	if cfg.JetStream.Enabled {
		// Open the admin socket first, so that `status` can report a long recovery. Ignore errors
		// here: opening the store explains the same causes better, and serveAdmin retries.
		n.admin, _ = admin.Serve(SocketPath(cfg), n.adminStatus, log)
		if n.admin != nil {
			n.admin.Handle(n.Command)
			n.admin.HandleBackup(n.backup)
		}
		if err := n.openStore(); err != nil {
			return n, err
		}
		n.Broker.EachAccount(n.Engine.RegisterAccount)
		n.persistNames()
		call(n.hooks.Recovered)
	}
	if n.cluster != nil {
		if err := n.cluster.Open(n); err != nil {
			return n, err
		}
	}
	if n.operator != nil {
		if err := n.operator.Serve(n.Broker, n.Engine, cfg.SystemAccount); err != nil {
			return n, Exit(ExitConfig, err)
		}
	}
	n.startMonitor(cfg)
	call(n.hooks.Prepare)
	n.startMQTT(cfg.MQTT)
	releaseWrites := n.holdWrites()
	if err := n.Broker.Start(); err != nil {
		return n, startError(err)
	}
	if n.cluster != nil {
		if err := n.cluster.Start(); err != nil {
			return n, err
		}
	}
	if err := n.startLeafs(cfg); err != nil {
		return n, err
	}
	if n.hooks.StartLink != nil {
		link, err := n.hooks.StartLink()
		if err != nil {
			return n, err
		}
		n.link.Store(link)
	}
	releaseWrites()
	n.releaseWills()
	if err := n.serveAdmin(); admin.Unavailable(err) {
		log.Warn("there is no admin socket: the program serves, but `status` does not reach it; if the disk is full, free space and restart", "err", err)
	} else if err != nil {
		return n, Exit(ExitCannotStore, err)
	}
	if err := writePID(cfg.PIDFile); err != nil {
		// A missing pid file is only worth a warning. Its directory may be gone after a reboot, or
		// the disk may be full, and neither is a reason to refuse clients.
		log.Warn("pid file not written", "error", err)
	}
	if err := n.writePorts(cfg.PortsDir); err != nil {
		return n, err
	}
	if n.web != nil {
		n.docs.Store(monitor.NewDocuments(n.source()))
	}
	n.ready.Store(int64(max(time.Since(n.start), 1))) // store at least 1: a coarse clock may measure 0, which means "still starting"
	return n, nil
}

// serveAdmin opens the admin socket, unless it is already open or the node has neither a store nor
// --socket.
func (n *Node) serveAdmin() (err error) {
	cfg := n.Config()
	if n.admin != nil || n.Engine == nil && cfg.AdminSocket == "" {
		return nil
	}
	for began := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		n.admin, err = admin.Serve(SocketPath(cfg), n.adminStatus, n.Log)
		if err == nil {
			n.admin.Handle(n.Command)
			n.admin.HandleBackup(n.backup)
		}
		// Retry while another process listens on the socket in the store directory. This process
		// holds the store's lock, so that other process has closed the store and is about to exit.
		if !errors.Is(err, admin.ErrTaken) || cfg.AdminSocket != "" || time.Since(began) > drainTimeout {
			return err
		}
	}
}

// openStore opens the JetStream engine on the store directory.
func (n *Node) openStore() error {
	cfg := n.Config()
	clients, stores := divideFiles(openFiles())
	for _, l := range storagetool.Leftovers(cfg.JetStream.StoreDir) {
		// Warn about the files that an interrupted restore has left behind. If that restore was
		// killed just before it finished, the node is starting with an empty store.
		n.Log.Warn("a restore or import of the store did not finish; unless it is still running, remove its leftover, and repeat it if the store is not the right one", "left", l.Path)
	}
	if err := storagetool.CheckEntries(cfg.JetStream.StoreDir); err != nil {
		return Exit(ExitCannotStore, err)
	}
	limits := cfg.JetStream.Limits
	engine, err := jetstream.Open(jetstream.Options{
		Account:      n.Broker.Account(),
		Dir:          cfg.JetStream.StoreDir,
		FS:           n.Machine().Disk,
		Now:          n.Machine().Now,
		SyncInterval: cfg.JetStream.SyncInterval,
		MaxMemory:    cfg.JetStream.MaxMemory,
		MaxStore:     cfg.JetStream.MaxStore,
		MaxPayload:   cfg.MaxPayload,
		Accounts:     streamLimits(cfg),
		Server: jetstream.ServerSettings{
			Domain: cfg.JetStream.Domain, MaxAckPending: limits.MaxAckPending, MaxRequestBatch: limits.MaxRequestBatch, MaxHAAssets: limits.MaxHAAssets,
		},
		MaxOpenStores: stores,
		ForceGC:       n.program.ownsProcess,
		SpareFiles:    func() int { return clients - n.Broker.Sockets() },
		ServerName:    n.Broker.Name,
		Version:       Version,
		Log:           n.Log,
		OnFail:        n.Fail,
	})
	if err != nil {
		return StoreError(cfg.JetStream.StoreDir, err)
	}
	n.Engine = engine
	return n.refuseNodeStore()
}

// Config returns the configuration that the node runs with.
func (n *Node) Config() *config.Config { return n.conf.Load() }

// Fail reports that a write or sync has failed. The program ends with [ExitStorage].
func (n *Node) Fail(err error) {
	select {
	case n.failed <- err:
	default: // one failure is enough to end the process
	}
}

// Failed returns a channel that receives the first storage failure. No message is acknowledged
// after such a failure.
func (n *Node) Failed() <-chan error { return n.failed }

// Ready returns how long the program took until clients could connect.
func (n *Node) Ready() time.Duration { return time.Duration(n.ready.Load()) }

// adminStatus returns the status for the admin socket. While the node starts or stops, it returns
// an error that says so.
func (n *Node) adminStatus() (admin.Status, error) {
	since := func(t time.Time) time.Duration { return time.Since(t).Round(time.Second) }
	if began := n.leaving.Load(); began != nil {
		return admin.Status{}, fmt.Errorf("%s has been stopping for %s: it is flushing messages to clients and closing the store", n.program.Program, since(*began))
	}
	if n.Ready() == 0 {
		return admin.Status{}, fmt.Errorf("%s has been starting for %s: it is recovering its store", n.program.Program, since(n.start))
	}
	return n.Status(), nil
}

// Status describes the node as it is now.
func (n *Node) Status() admin.Status {
	st := admin.Status{
		Program:    n.program.Program.String(),
		Version:    Version,
		ServerName: n.Broker.Name(),
		ServerID:   n.Broker.ID(),
		PID:        os.Getpid(),
		Start:      time.Now().Add(-time.Since(n.start)), // derived from the current clock, which may have been corrected since the start
		Ready:      n.Ready(),
		ClientURL:  n.Broker.ClientURL(),
		HTTPURL:    n.httpURL(),
		ConfigFile: FullPath(n.Config().Path),
		Refused:    n.refused.Load(),
		Broker:     admin.FromBroker(n.Broker.Stats()),
	}
	if n.Engine != nil {
		js := &admin.JetStream{StoreDir: n.storeDir(), SyncInterval: n.Config().JetStream.SyncInterval, Streams: []admin.Stream{}}
		serve := make(map[string]bool) // accounts that have JetStream
		for _, name := range n.Engine.Accounts() {
			serve[name] = true
		}
		for _, s := range n.Engine.Streams() {
			state := s.DurableState()
			st := admin.Stream{
				Account: displayAccount(s.Account()), Name: s.Name(), Msgs: state.Msgs, Bytes: state.Bytes, First: state.First, Last: state.Last,
				CompactionPostponed: s.CompactionPostponed(), Copies: copiesOf(s),
			}
			if !serve[s.Account()] {
				st.State, st.Reason = "resting", fmt.Sprintf("account %s has no JetStream; enable it again, or move the stream with `%s storage move`", s.Account(), CommandName(n.program.Program))
			}
			for _, l := range s.Lost(0) {
				st.LostMsgs += l.Len()
			}
			js.Streams = append(js.Streams, st)
		}
		for _, d := range n.Engine.OfflineStreams() {
			st := admin.Stream{Account: displayAccount(d.Account), Name: d.Name, State: "repairing", Reason: d.Reason}
			switch {
			case d.Quarantined:
				st.State = "quarantined"
			case d.Waiting:
				st.State = "waiting"
			}
			js.Streams = append(js.Streams, st)
		}
		es := n.Engine.Stats()
		js.OpenStores = es.OpenStores
		js.Log = admin.WAL{
			Bytes: es.WALBytes, Budget: es.WALBudget, Records: es.WAL.Records, Batches: es.WAL.Batches,
			Written: es.WAL.Bytes, Syncs: es.WAL.Syncs, LastSync: es.WAL.LastSync,
			Stalled: es.WAL.Stall.Current, Waiting: es.WAL.Stall.Op,
		}
		wr := n.Engine.Written()
		js.Written = admin.Written{
			Since: wr.Since, Messages: wr.Messages, Log: wr.Log, Files: wr.Files, Amplification: wr.Amplification(),
		}
		js.Space, js.Limit = admin.Space(n.Engine.Space()), n.Engine.ExceededLimit()
		js.Damage = admin.Damage(n.Engine.Damage())
		st.JetStream = js
	}
	if link := n.link.Load(); link != nil {
		link.Describe(&st)
	}
	st.NameConflicts = n.Names.Conflicts()
	if r, ok := n.Fleet(); ok {
		st.HubAdvice = r.Advice
		for i := range r.Edges {
			if e := &r.Edges[i]; e.Act {
				st.Attention = append(st.Attention, admin.Attention{Edge: e.Name, Advice: e.Advice, Shared: e.Shared})
			}
		}
		for _, s := range r.Hub.Streams {
			if advice := r.DamageAdvice(&s); advice != "" {
				st.Attention = append(st.Attention, admin.Attention{Stream: accounts.Label(s.Account, s.Name), Advice: advice})
			}
		}
	}
	n.describePorts(&st)
	n.surveyCluster(&st)
	return st
}

// displayAccount returns an account's name for display, which is empty for the global account.
func displayAccount(name string) string {
	if name == broker.GlobalAccount {
		return ""
	}
	return name
}

// storeDir returns the absolute path of the store directory.
func (n *Node) storeDir() string { return FullPath(n.Config().JetStream.StoreDir) }

// Stop shuts the node down in the reverse order of Start. It hands over leaderships, closes the
// link, notifies waiting pull requests, flushes queued messages to clients and writes a final
// checkpoint.
func (n *Node) Stop() error {
	var errs []error
	began := time.Now()
	n.leaving.Store(&began)
	n.handOver(context.Background()) // hand over the Raft leaderships first, while the node can still answer clients and edges
	n.closeHTTP()                    // close HTTP before the components that it reports on
	// Wait for any configuration reload or plan from the hub that is being applied, because either
	// may start a link. Reloads and plans that arrive later are refused.
	n.changing.Lock()
	call(n.hooks.Stop)
	link := n.link.Swap(nil)
	n.changing.Unlock()
	if link != nil {
		err := n.stopLink(link)
		if errors.Is(err, context.DeadlineExceeded) {
			// Only warn: a slow disk or peer must not make Stop fail.
			n.Log.Warn("the link did not close in time; unacknowledged messages will be sent again", "error", err)
			err = nil
		}
		errs = append(errs, err)
	}
	if n.operator != nil {
		n.operator.Close()
	}
	// Leave makes a nats-server's mirrors ask for new consumers. If those requests are lost, they wait 30 s.
	n.leafs.Close()
	if n.Engine != nil {
		n.Engine.Leave()
	}
	if m := n.monitor.Swap(nil); m != nil {
		m.Shutdown()
	}
	ctx, cancel := context.WithTimeout(context.Background(), drainTimeout)
	defer cancel()
	if err := n.Broker.Shutdown(ctx); err != nil {
		n.Log.Warn("some clients did not read all their queued messages before the stop", "error", err)
	}
	if n.cluster != nil {
		errs = append(errs, n.cluster.Close())
	}
	n.Names.Close()
	if n.Engine != nil {
		n.saveMQTTLosses()
		if err := n.Engine.Close(); err != nil {
			errs = append(errs, Exit(ExitStorage, fmt.Errorf("close store directory %s: %w", n.Config().JetStream.StoreDir, err)))
		}
	}
	if n.admin != nil {
		errs = append(errs, n.admin.Close())
	}
	removePID(n.Config().PIDFile)
	n.removePorts(n.Config().PortsDir)
	return errors.Join(errs...)
}

// cleanUpStart releases what a failed Start has opened.
func (n *Node) cleanUpStart() {
	if n.operator != nil {
		n.operator.Close()
	}
	if link := n.link.Swap(nil); link != nil {
		ctx, cancel := context.WithTimeout(context.Background(), linkTimeout)
		defer cancel()
		_ = link.Close(ctx) // ignore the error: Start reports the error that made it fail
	}
	if m := n.monitor.Swap(nil); m != nil {
		m.Close()
	}
	if n.leafs != nil {
		n.leafs.Close()
	}
	if n.Broker != nil {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_ = n.Broker.Shutdown(ctx)
	}
	if n.cluster != nil {
		_ = n.cluster.Close()
	}
	n.Names.Close()
	if n.Engine != nil {
		_ = n.Engine.Close()
	}
	n.closeHTTP()
	if n.admin != nil {
		_ = n.admin.Close()
	}
	removePID(n.Config().PIDFile)
}

// brokerOptions translates the configuration into the broker's options.
func brokerOptions(c *config.Config) broker.Options {
	clients, _ := divideFiles(openFiles())
	o := broker.Options{
		Host:           c.Host,
		Port:           c.Port,
		NoListen:       c.NoListen,
		ServerName:     c.ServerName,
		Tags:           c.Tags,
		Cluster:        c.ClusterName(),
		GitCommit:      Commit(),
		MaxPayload:     c.MaxPayload,
		MaxControlLine: c.MaxControlLine,
		MaxPending:     c.MaxPending,
		MaxConn:        min(c.MaxConnections, clients),
		MaxSubs:        c.MaxSubs,
		MaxSubTokens:   c.MaxSubTokens,
		NoHeaders:      c.NoHeaders,
		NoStall:        c.NoStall,
		ProxyProtocol:  c.ProxyProtocol,
		PingInterval:   c.PingInterval,
		MaxPingsOut:    c.PingMax,
		WriteDeadline:  c.WriteDeadline,
		AuthTimeout:    c.Auth.Timeout,
		AuthToken:      c.Auth.Token,
		NoAuthUser:     c.Auth.NoAuthUser,
		Guests:         c.Auth.Guests,
		SystemAccount:  c.SystemAccount,
		JetStream:      c.JetStream.Enabled,
		Domain:         c.JetStream.Domain,
		APILevel:       jetstream.APILevel,
		Mappings:       c.Mappings,
		Advertise:      c.ClientAdvertise,
		Trace:          c.Log.Trace,
	}
	if c.Auth.User != "" {
		o.Users = append(o.Users, broker.User{Name: c.Auth.User, Password: c.Auth.Password})
	}
	for _, u := range c.Auth.Users {
		o.Users = append(o.Users, broker.User{
			Name: u.Name, Password: u.Password, NKey: u.Nkey, Account: u.Account, ConnTypes: u.ConnTypes, Permissions: permissions(u.Permissions),
		})
	}
	for _, a := range c.Accounts {
		o.Accounts = append(o.Accounts, broker.AccountOptions{
			Account: a.Account, Mappings: a.Mappings, MaxConn: a.MaxConn, MaxLeafs: a.MaxLeafs, MaxSubs: a.MaxSubs, MaxPayload: a.MaxPayload,
			TraceDest: a.TraceDest, TraceSampling: a.TraceSampling,
		})
	}
	if c.TLS != nil {
		o.TLS = c.TLS.Config
		o.TLSOptions = broker.TLSOptions{
			Timeout: c.TLS.Timeout, Optional: c.AllowNonTLS, First: c.TLS.First, Fallback: c.TLS.Fallback,
			// If the configuration has just one user, client certificates do not select the user.
			// The password decides, as with nats-server.
			MapUsers: c.TLS.Map && c.Auth.User == "", Pinned: c.TLS.Pinned, RateLimit: c.TLS.RateLimit,
		}
	}
	addPorts(&o, c)
	return o
}

// permissions translates a user's configured permissions for the broker.
func permissions(p *config.Permissions) *broker.Permissions {
	if p == nil {
		return nil
	}
	may := &broker.Permissions{Publish: broker.SubjectPermission(p.Publish), Subscribe: broker.SubjectPermission(p.Subscribe)}
	if r := p.Responses; r != nil {
		may.Responses = &broker.ResponsePermission{Max: r.Max, Expires: r.Expires}
	}
	return may
}

// streamLimits returns the accounts that have JetStream, with their limits.
func streamLimits(c *config.Config) map[string]jetstream.AccountLimits {
	limits := make(map[string]jetstream.AccountLimits)
	for _, a := range c.Accounts {
		if l := a.JetStream; l != nil {
			limits[a.Name] = jetstream.AccountLimits{
				MaxMemory: l.MaxMemory, MaxStore: l.MaxStore, MaxStreams: l.MaxStreams, MaxConsumers: l.MaxConsumers, MaxAckPending: l.MaxAckPending,
				MaxMemoryStream: l.MaxMemoryStream, MaxStoreStream: l.MaxStoreStream, NeedMaxBytes: l.NeedMaxBytes,
			}
		}
	}
	return limits
}

// SocketPath returns the path of the admin socket for a configuration.
func SocketPath(c *config.Config) string {
	if c.AdminSocket != "" {
		return c.AdminSocket
	}
	return filepath.Join(c.JetStream.StoreDir, admin.SocketName)
}

// defaultStoreDir returns the store directory to use if none is configured. It is in the user's
// state directory, which survives a reboot.
func defaultStoreDir(p config.Program) (string, error) {
	state := os.Getenv("XDG_STATE_HOME")
	if !filepath.IsAbs(state) {
		home, err := os.UserHomeDir()
		if err != nil {
			return "", errors.New("no store directory is configured and there is no home directory to choose one in; name one with -sd or jetstream { store_dir }")
		}
		state = filepath.Join(home, ".local", "state")
	}
	return filepath.Join(state, "petiole", p.String()), nil
}

// StoreDir returns the configured store directory, or the default one of program p.
func StoreDir(p config.Program, cfg *config.Config) (string, error) {
	if cfg.JetStream.StoreDir != "" {
		return cfg.JetStream.StoreDir, nil
	}
	return defaultStoreDir(p)
}

// Check returns an error if the broker would refuse cfg. It starts nothing.
func Check(cfg *config.Config) error {
	_, err := broker.New(brokerOptions(cfg))
	if err == nil {
		err = leafnode.Check(leafOptions(cfg, slog.New(slog.DiscardHandler)))
	}
	return Exit(ExitConfig, err)
}
