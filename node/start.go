package node

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"time"

	"petiole/internal/base/network"
	"petiole/internal/config"
	"petiole/internal/fleet/names"
	"petiole/internal/jetstream"
	"petiole/internal/nats/broker"
	"petiole/node/ops/admin"
	"petiole/node/ops/monitor"
	"petiole/node/ops/storagetool"
	"petiole/sync/leafnode"
)

// Start starts a node. The store recovers before clients can connect, and clients are served before
// the link has reached the hub. The error carries an exit code.
func Start(p Program, cfg *config.Config, log *slog.Logger) (n *Node, err error) {
	n = &Node{Log: log, program: p, start: time.Now(), failed: make(chan error, 1), restart: make(chan struct{}, 1), changing: make(chanMutex, 1)}
	n.relinking, n.abandonRelink = context.WithCancel(context.Background())
	n.Names = names.New(cfg.ClusterName())
	settleHosts(cfg)
	n.conf.Store(cfg)
	n.changing.Lock() // a change that arrives meanwhile, such as a plan from the hub, waits until Start has finished
	defer n.changing.Unlock()
	defer func() {
		if err != nil {
			n.cleanUpStart()
			n, err = nil, n.ended(err)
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
	n.listener.start, n.uplink.start = n.hooks.StartListener, n.hooks.StartLink
	n.complete(cfg)
	if err := p.validate(cfg); err != nil {
		return n, err
	}
	if n.hooks.Log != nil {
		second := n.hooks.Log()
		logWarnings(slog.New(second), cfg) // the first has had them from the caller
		log = slog.New(slog.NewMultiHandler(log.Handler(), second))
		n.Log = log
	}
	n.cluster = n.hooks.Cluster
	opts := brokerOptions(cfg)
	renewCertificates(&opts, cfg, log)
	n.tls.Store(opts.TLS)
	if up := cfg.Uplink; opts.ServerName == "" && up != nil && !n.takesEdges() {
		opts.ServerName = strings.Join(strings.Fields(up.Name), "_") // the name that the hub gave this edge, without blanks
	}
	opts.Log, opts.Network = log, n.Machine().Network
	n.callouts.Log = log
	if err := n.setUpOperator(cfg); err != nil {
		return n, err
	}
	opts.Admit = n.admit(cfg)
	opts.Unanswered = n.noteUnanswered
	opts.Known, opts.OnDenied, opts.OnInboxDenied = n.knownClients, n.noteDenied, n.noteInboxDenied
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
		n.admin, _ = n.socket().Serve(n.adminStatus, log)
		if n.admin != nil {
			n.admin.Handle(n.Command)
			n.admin.HandleBackup(n.backup)
		}
		if err := n.openStore(); err != nil {
			return n, err
		}
		n.Broker.EachAccount(n.Engine.RegisterAccount)
		n.persistNames()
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
	n.needAccounts(cfg)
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
	if err := n.listener.open(); err != nil {
		return n, err
	}
	if err := n.uplink.open(); err != nil {
		return n, err
	}
	releaseWrites()
	n.releaseWills()
	if err := n.serveAdmin(); admin.Unavailable(err) {
		log.Warn("there is no admin socket: the program serves, but `status` does not reach it; if the disk is full, free space and restart", "err", err)
	} else if err != nil {
		return n, Exit(ExitCannotStore, err)
	}
	n.writePID(cfg.PIDFile)
	if err := n.writePorts(cfg.PortsDir); err != nil {
		return n, err
	}
	if n.web != nil {
		n.docs.Store(monitor.NewDocuments(n.source()))
	}
	if n.clients != nil {
		n.clients.start(n.expireClients)
	}
	n.applyBridges() // before the deliveries, which a new bridge would miss
	call(n.hooks.Started)
	n.ready.Store(int64(max(time.Since(n.start), 1))) // store at least 1: a coarse clock may measure 0, which means "still starting"
	return n, nil
}

func (n *Node) socket() admin.Socket {
	return admin.Socket{Path: SocketPath(n.Config()), Network: n.Machine().Network}
}

// serveAdmin opens the admin socket, unless it is already open or the node has neither a store nor
// --socket.
func (n *Node) serveAdmin() (err error) {
	cfg := n.Config()
	if n.admin != nil || n.Engine == nil && cfg.AdminSocket == "" {
		return nil
	}
	for began := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		n.admin, err = n.socket().Serve(n.adminStatus, n.Log)
		if err == nil {
			n.admin.Handle(n.Command)
			n.admin.HandleBackup(n.backup)
		}
		// Retry while another process listens on the socket in the store directory. This process
		// holds the store's lock, so that other process has closed the store and is about to exit.
		if !errors.Is(err, network.ErrTaken) || cfg.AdminSocket != "" || time.Since(began) > drainTimeout {
			return err
		}
	}
}

// openStore opens the JetStream engine on the store directory.
func (n *Node) openStore() error {
	cfg := n.Config()
	clients, stores := divideFiles(openFiles())
	n.leftovers = storagetool.Leftovers(cfg.JetStream.StoreDir)
	for _, l := range n.leftovers {
		// Warn about the files that an interrupted restore has left behind. If that restore was
		// killed just before it finished, the node is starting with an empty store.
		n.Log.Warn("a restore or import of the store did not finish; unless it is still running, remove its leftover, and repeat it if the store is not the right one", "left", l.Path)
	}
	n.storeNotes = StoreNotes(n.Machine().Disk, cfg.JetStream.StoreDir)
	for _, note := range n.storeNotes {
		n.Log.Warn("the store is not durable", "problem", note.Text)
	}
	if storagetool.HasNATSStreams(cfg.JetStream.StoreDir) {
		n.Log.Warn("store_dir has streams of nats-server, which are not served; choose another store_dir, and copy them with `storage import`", "store_dir", cfg.JetStream.StoreDir)
	}
	if err := cmp.Or(storagetool.CheckReset(cfg.JetStream.StoreDir), storagetool.CheckEntries(cfg.JetStream.StoreDir)); err != nil {
		return Exit(ExitCannotStore, err)
	}
	if cfg.Uplink != nil || cfg.HubUnknown != "" { // consumers deliver as soon as the engine is open, and the uplink judges them later
		n.Broker.StopHubsConsumers(func(string, broker.PushConsumer) bool { return true })
	}
	limits := cfg.JetStream.Limits
	opened := make(chan struct{})
	defer close(opened)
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
		LongAcks:        cfg.JetStream.LongAcks,
		CompressExports: cfg.JetStream.CompressExports,
		Clustered:       n.cluster != nil,
		BeforeCopy:      n.hooks.BeforeCopy,
		ErasesRemoved:   n.hooks.Forwards,
		BeforeDelete:    n.noteDeletion,
		Missed:          n.missReporter(opened),
		Withholds: func(account string, to []byte, stored ...[]byte) bool {
			c := n.Config()
			renamed := func(subj []byte) bool { return string(subj) != string(to) && n.hooks.MayBeDenied(subj) }
			return c.Withholds(account, to, stored...) || n.hooks.MayBeDenied != nil && c.DenyLimits(account, to) && slices.ContainsFunc(stored, renamed)
		},

		MaxOpenStores: stores,
		ForceGC:       n.program.ownsProcess,
		SpareFiles:    func() int { return clients - n.Broker.Sockets() },
		ServerName:    n.Broker.Name,
		Version:       Version,
		Log:           n.Log,
		Limit:         n.program.Limit,
		OnFail:        n.Fail,
	})
	if err != nil {
		return StoreError(cfg.JetStream.StoreDir, err)
	}
	n.Engine = engine
	n.journal = openJournal(engine.Meta(), n.Machine().Disk, n.storeDir(), n.Log, n.Fail)
	n.unstored = openUnstored(engine.Meta(), n.Log)
	n.noteEmptied()
	n.clients = openClientKeeper(engine.Meta(), n.Log)
	n.Deliverers, n.Dispatchers = n.newDeliverers(), n.newDispatchers()
	return cmp.Or(n.refuseNodeStore(), n.refuseRepeats())
}
