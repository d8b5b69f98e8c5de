package broker

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/nats-io/nkeys"

	"petiole/internal/base/retry"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/access/pending"
	"petiole/internal/nats/access/secret"
	"petiole/internal/nats/broker/sender"
	"petiole/internal/nats/httpapi"
	"petiole/internal/nats/websocket"
	"petiole/internal/nats/wire"
)

// ErrServerClosed says that the server has been shut down or not started.
var ErrServerClosed = errors.New("server closed")

// Server is a NATS server. Create it with [New], then [Server.Start] it.
type Server struct {
	started atomic.Bool // Start has been called

	set   atomic.Pointer[settings]
	id    func() string // returns the server ID, which it computes on the first call
	key   nkeys.KeyPair // the key pair whose public key is the ID
	acc   *Account      // GlobalAccount
	log   *slog.Logger
	start time.Time

	hashes hashQueue

	// These fields say when and how long a publisher waits for a slow client. They default to the
	// constants of the same names. Tests change them, and so does a small MaxPending.
	stallFrom            int64
	stallMax, stuckAfter time.Duration

	name               string // the server name, fixed by New; empty: the ID is used
	interest           func(InterestChange)
	beforeAccept       func()
	urls               atomic.Pointer[[]string] // see SetClusterURLs
	wsURLs             atomic.Pointer[[]string] // see SetClusterWebSocketURLs
	gateways           atomic.Pointer[func(cluster []byte) Gateway]
	locateQueue        atomic.Pointer[QueueLocator]
	streamList         atomic.Pointer[streamList]
	answerConfirmation atomic.Pointer[ConfirmationAnswerer]

	unknownClusters atomic.Pointer[unknownClusters] // see ExpectClusters

	awaitInterest atomic.Pointer[func(done <-chan struct{})] // see PaceInterest

	mu         sync.Mutex
	ports      map[string]net.Listener // by connection type; kept after they are closed
	closed     bool
	lame       bool // lame duck mode: no more clients are accepted
	clients    map[uint64]*client
	refused    map[uint64]*client // connections beyond MaxConn that are being sent their error; they do not count towards MaxConn
	upgrading  map[*client]func() // WebSocket connections before their upgrade, each with its removal from upgrades
	httpBodies httpapi.Budget
	upgrades   *pending.Set
	swept      time.Time      // when evictSilent last scanned the connections
	serving    sync.WaitGroup // counts the goroutines of the accept loop and of the clients

	accMu    sync.Mutex
	accounts map[string]*Account
	onMade   []func(*Account) // callbacks for each new account; see EachAccount

	loginWatchers []*func(account string) // the callbacks registered with WatchLogins; copy-on-write, and guarded by accMu

	lastID    atomic.Uint64
	documents atomic.Uint64 // the last sequence number that Describe put into a system response or event

	reload    sync.RWMutex                 // orders logins against changes of settings and accounts; read-locked while a login is applied
	importers map[string]map[*Account]bool // for each account name, the accounts added by SetAccount that import from it; guarded by the mutex reload
	cyclic    map[*Account]bool            // accounts added by SetAccount that have an import skipped because of a cycle; guarded by reload
	cycles    accounts.CycleDetector       // the imports of the accounts added by SetAccount; guarded by reload
	revisions atomic.Uint64                // incremented whenever an account's login rules change

	remoteConns atomic.Pointer[RemoteConns]

	consumerGate consumerGate
	senders      *sender.Table

	leafSlots  leafSlots
	uplinks    atomic.Int32 // number of open leaves of the kind Uplink
	interestMu sync.Mutex   // guards the interest watches of all accounts; see leaf_interest.go

	mqtt       atomic.Pointer[MQTT]   // see ServeMQTT
	onAccounts atomic.Pointer[func()] // see OnAccounts

	handshakes map[string]*rate                 // by the connection type of the port
	observer   atomic.Pointer[func(*ConnEvent)] // see Observe
	lockouts   lockouts

	total, stalls, stale, authErrors, protoErrors atomic.Uint64
}

// New checks the options and makes a server that does not listen yet.
// Handlers may be registered before Start.
func New(opts Options) (*Server, error) {
	set, err := newSettings(opts)
	if err != nil {
		return nil, err
	}
	var seed [32]byte
	rand.Read(seed[:])
	kp, err := nkeys.FromRawSeed(nkeys.PrefixByteServer, nkeys.AlgEd25519, seed[:]) // unlike nkeys.CreateServer, this postpones the slow key derivation
	if err != nil {
		return nil, fmt.Errorf("make server id: %w", err)
	}
	id := sync.OnceValue(func() string {
		id, _ := kp.PublicKey() // fails only for a malformed seed
		return id
	})
	s := &Server{
		id: id, key: kp, name: set.ServerName, interest: opts.Interest, beforeAccept: opts.BeforeAccept, log: set.Log, start: time.Now(),
		clients: make(map[uint64]*client), refused: make(map[uint64]*client), accounts: make(map[string]*Account), importers: make(map[string]map[*Account]bool), cyclic: make(map[*Account]bool),
		stallFrom: min(stallFrom, set.MaxPending/4), stallMax: stallMax, stuckAfter: stuckAfter,
		upgrading: make(map[*client]func()), upgrades: newUpgrades(set.MaxConn), senders: sender.NewTable(),
		handshakes: map[string]*rate{ConnStandard: {}, ConnWebSocket: {}, ConnMQTT: {}},
	}
	s.set.Store(set)
	s.acc = s.account(GlobalAccount)
	s.applyAccounts(set)
	return s, nil
}

// maxMaxPayload is the largest max_payload, as in nats-server.
const maxMaxPayload = 64 << 20

// Start listens and serves clients in the background until [Server.Shutdown].
func (s *Server) Start() error {
	s.started.Store(true)
	ports, err := listen(&s.set.Load().Options)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		closeAll(ports)
		return ErrServerClosed
	}
	s.ports = ports
	for kind, ln := range ports {
		s.serving.Add(1)
		go s.acceptLoop(ln, kind)
	}
	return nil
}

// listenError adds a remedy to err.
func listenError(addr string, err error) error {
	var dns *net.DNSError
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("listen for clients on %s: address already in use; stop the process that uses it (\"ss -ltnp\" names it) or set another port: %w", addr, err)
	case errors.Is(err, syscall.EACCES):
		return fmt.Errorf("listen for clients on %s: not permitted; ports below 1024 need privileges, set a higher port: %w", addr, err)
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return fmt.Errorf("listen for clients on %s: this machine does not have that address; set host to one that it has, or to 0.0.0.0: %w", addr, err)
	case errors.As(err, &dns):
		return fmt.Errorf("listen for clients on %s: host name can not be resolved; set host to an address of this machine: %w", addr, err)
	}
	return fmt.Errorf("listen for clients on %s: %w", addr, err)
}

func (s *Server) acceptLoop(ln net.Listener, kind string) {
	defer s.serving.Done()
	var backoff retry.Backoff
	for {
		if wait := s.beforeAccept; wait != nil {
			wait()
		}
		conn, err := ln.Accept()
		if err != nil {
			if errors.Is(err, net.ErrClosed) {
				return
			}
			// Usually the process is out of file descriptors. Clients that leave will free some.
			pause := backoff.Next(5*time.Millisecond, time.Second)
			s.log.Error("cannot accept clients; retrying", "err", err, "retry_in", pause)
			time.Sleep(pause)
			continue
		}
		backoff = 0
		s.accept(conn, kind)
	}
}

// maxRefused is the number of connections beyond MaxConn that may be waiting for their error
// message. Further ones are closed at once, so a flood cannot use up the file descriptors.
const maxRefused = 64

// surplusWait is how long an MQTT client beyond MaxConn has for the CONNECT that will be refused.
const surplusWait = 2 * time.Second

// accept serves a new connection of the given type in the background. It reports false if the
// server has stopped accepting clients.
func (s *Server) accept(conn net.Conn, kind string) bool {
	plainPort, attached := kind == PortMQTTPlain, kind == portAttached
	if plainPort || attached {
		kind = ConnMQTT
	}
	c := &client{
		srv: s, acc: s.acc, sock: conn, conn: conn, kind: kind, plainPort: plainPort, log: s.log, start: time.Now(), echo: true, verbose: true, pedantic: true,
		subs: make(map[string]*clientSub), attached: attached,
	}
	info := &ClientInfo{ID: s.lastID.Add(1), Account: s.acc.name, WebSocket: kind == ConnWebSocket, c: c}
	if a, ok := conn.RemoteAddr().(*net.TCPAddr); ok {
		info.IP, info.Port = a.IP.String(), a.Port
	}
	if p, ok := conn.(*httpPipe); ok {
		p.inherit(c, info)
	}
	c.info.Store(info)
	c.activity.Store(c.start.UnixNano())
	c.out.low = s.stallFrom / 2
	c.pub = newPublisher(s.acc, c)
	if kind == ConnMQTT {
		c.speakMQTT()
	}

	s.mu.Lock()
	if s.closed || s.lame {
		s.mu.Unlock()
		_ = conn.Close()
		return false
	}
	set, full, ok := s.set.Load(), false, false
	if c.awaitsUpgrade() {
		ok = s.awaitUpgradeLocked(c)
	} else {
		full, ok = s.admitLocked(c, set)
	}
	if !ok {
		s.mu.Unlock()
		_ = conn.Close()
		return true
	}
	s.serving.Add(1)
	s.mu.Unlock()
	go s.serve(c, set, full)
	return true
}

// admitLocked lists c as a client, or as one that is refused because the server is full. ok is false
// if there is no room even for that.
//
// The caller holds s.mu, and has loaded set under it. A reload holds that lock too, so it sees every
// client that was admitted under the old settings.
func (s *Server) admitLocked(c *client, set *settings) (full, ok bool) {
	logins := c.listener(set).auth
	c.awaiting.Store(logins.on())
	if logins.signs() {
		var b [11]byte
		_, _ = rand.Read(b[:]) // never fails
		c.nonce = base64.RawURLEncoding.EncodeToString(b[:])
	}
	if len(s.clients) >= set.MaxConn {
		s.evictSilent(time.Now())
	}
	full = len(s.clients) >= set.MaxConn
	switch id := c.info.Load().ID; {
	case !full:
		s.clients[id] = c
	case len(s.refused) < maxRefused:
		s.refused[id] = c
	default:
		return true, false
	}
	s.total.Add(1)
	return full, true
}

// admitted lists the connected clients, without those that are being refused because of MaxConn.
// The caller holds s.mu.
func (s *Server) admitted() []*client { return slices.Collect(maps.Values(s.clients)) }

// serve runs a connection from the handshake to its cleanup.
func (s *Server) serve(c *client, set *settings, full bool) {
	defer s.serving.Done()
	id := c.info.Load().ID
	var pre []byte
	var err error
	switch {
	case c.awaitsUpgrade():
		full, err = c.openWebSocket(set)
	case c.kind == ConnWebSocket: // the client of an HTTP request needs no INFO
	default: // an MQTT client is refused after its CONNECT, which names the version for the answer
		pre, err = c.open(set, full && c.kind != ConnMQTT)
	}
	if errors.Is(err, errHandedOver) {
		return
	}
	if err == nil {
		c.authMu.Lock() // reauthenticate reads c.ready under this lock
		c.ready.Store(true)
		c.authMu.Unlock()
		c.mu.Lock()
		c.pinger = time.AfterFunc(c.listener(s.set.Load()).pingInterval, c.pingTick)
		if c.awaiting.Load() {
			c.authDue = time.AfterFunc(c.listener(set).authTimeout, func() {
				if c.awaiting.Load() {
					s.authErrors.Add(1)
					c.fail(wire.ErrAuthTimeout)
				}
			})
		}
		c.mu.Unlock()
		if k := c.foreign.Load(); full && k != nil {
			k.surplus = true
			defer time.AfterFunc(surplusWait, func() { c.fail(wire.ErrMaxConn) }).Stop()
		} else if full {
			c.fail(wire.ErrMaxConn)
		}
		c.ahead = pre
		err = c.readLoop()
	}
	c.disconnect(err)

	c.mu.Lock()
	if c.pinger != nil {
		c.pinger.Stop()
	}
	for _, t := range []*time.Timer{c.authDue, c.expiry} {
		if t != nil {
			t.Stop()
		}
	}
	why := c.why
	c.mu.Unlock()
	c.unsubscribeAll()
	if k := c.foreign.Load(); k != nil {
		k.closed(why)
	}
	c.leave()
	c.noteEnd(why)
	c.forget()
	s.mu.Lock()
	delete(s.clients, id)
	delete(s.refused, id)
	s.endUpgradeLocked(c)
	s.mu.Unlock()
	c.left(why) // report the disconnect only after the client's removal, so that CONNZ no longer lists it when the event arrives

	info := c.info.Load()
	user := secret.Mask(info.User)
	if info.Admission == nil && user != secret.Redacted { // its login has failed, if it has tried one
		user = c.claimedName(info.User)
	}
	l := s.log.With("cid", id, "name", info.Name, "user", user, "addr", c.addr())
	if info.MQTTVersion != "" {
		l = l.With("mqtt_client", info.MQTTClient)
	}
	var we *wire.Error
	var ce *clientError
	var refused *websocket.RefusedError
	switch {
	case errors.As(why, &refused):
		s.protoErrors.Add(1)
		l.Warn("client disconnected", "reason", why)
	case errors.As(why, &ce):
		l.Warn("client left", "reason", why)
	case why == nil || errors.Is(why, errShutdown) || errors.Is(why, errUserGone) || errors.Is(why, errMoved) || errors.Is(why, ErrKicked) || errors.Is(why, io.EOF):
		l.Debug("client left")
	case errors.Is(why, errSlowDeadline) || errors.Is(why, errSlowPending):
		c.acc.slow.Add(1)
		l.Warn("client disconnected: it does not keep up", "reason", why)
	case errors.Is(why, errProxy):
		s.protoErrors.Add(1)
		l.Warn("client disconnected: invalid PROXY header", "reason", why)
	case errors.Is(why, errHandshake):
		s.protoErrors.Add(1)
		l.Warn("client disconnected: TLS failed", "reason", why)
	case errors.As(why, &we):
		if we != wire.ErrAuthorization && we != wire.ErrAuthTimeout && we != wire.ErrStale && we != wire.ErrMaxConn && we != wire.ErrMaxAccountConn &&
			we != wire.ErrExpired && we != wire.ErrAccountExpired && we != wire.ErrRevoked {
			s.protoErrors.Add(1)
		}
		l.Warn("client disconnected", "reason", why)
	default:
		l.Debug("client connection lost", "err", why)
	}
}

// info is the JSON argument of INFO.
type info struct {
	ID          string   `json:"server_id"`
	Name        string   `json:"server_name"`
	Version     string   `json:"version"`
	Proto       int      `json:"proto"`
	GitCommit   string   `json:"git_commit,omitempty"`
	Go          string   `json:"go"`
	Host        string   `json:"host"`
	Port        int      `json:"port"`
	Headers     bool     `json:"headers"`
	Auth        bool     `json:"auth_required,omitempty"`
	TLS         bool     `json:"tls_required,omitempty"`
	TLSOptional bool     `json:"tls_available,omitempty"`
	TLSVerify   bool     `json:"tls_verify,omitempty"`
	MaxPayload  int      `json:"max_payload"`
	JetStream   bool     `json:"jetstream,omitempty"`
	ClientID    uint64   `json:"client_id"`
	ClientIP    string   `json:"client_ip,omitempty"`
	Nonce       string   `json:"nonce,omitempty"`
	Cluster     string   `json:"cluster,omitempty"`
	ConnectURLs []string `json:"connect_urls,omitempty"`
	Domain      string   `json:"domain,omitempty"`
	APILevel    int      `json:"api_lvl,omitempty"`
	LameDuck    bool     `json:"ldm,omitempty"`
	Connected   bool     `json:"connect_info,omitempty"` // this INFO follows the PONG for the client's first PING after CONNECT
	Account     string   `json:"remote_account,omitempty"`
	System      bool     `json:"acc_is_sys,omitempty"` // Account is the system account
}

// infoReason is why a client gets INFO.
type infoReason int

const (
	infoOnAccept    infoReason = iota // the client has just connected
	infoOnConnect                     // the client has sent CONNECT and its first PING
	infoLameDuck                      // the server is about to stop
	infoURLsChanged                   // the cluster's addresses have changed
)

// infoLine returns the INFO line for a client. It sets tls_required if the listener has TLS, and
// either TLS is mandatory or the parameter first is true, which means that the connection already
// uses TLS.
func (s *Server) infoLine(c *client, set *settings, first bool, why infoReason) []byte {
	ci, ln := c.info.Load(), c.listener(set)
	port := set.Port
	if a, ok := s.Addr().(*net.TCPAddr); ok {
		port = a.Port
	}
	host, urls := set.Host, s.ConnectURLs()
	if set.Advertise != "" {
		// Put the advertised address only into host and port, not into connect_urls. Otherwise a
		// client that fails to verify the certificate for its own URL would try this address
		// instead.
		host, port = set.advertHost, set.advertPort
	}
	if c.kind == ConnWebSocket {
		host, urls = cmp.Or(set.WebSocket.Host, "0.0.0.0"), s.WebSocketURLs()
		if a := s.ListenAddr(ConnWebSocket); a != nil {
			port = a.Port
		}
	}
	account, nonce, auth := "", c.nonce, ln.auth.required()
	if why != infoOnAccept { // as in nats-server, auth_required in later INFOs shows whether any authentication is configured
		nonce, auth = "", ln.auth.on()
	}
	switch why {
	case infoLameDuck: // offer no URLs, so that the client does not reconnect to this server
		urls = nil
	case infoOnConnect:
		account = c.acc.name
	}
	payload := set.MaxPayload
	if own := s.configured(ci.Account); own != nil {
		payload = minLimit(payload, own.MaxPayload)
	}
	if ci.Admission != nil {
		payload = minLimit(payload, ci.Admission.MaxPayload)
	}
	ip := ci.IP
	if ln.proxyProtocol && !c.ready.Load() && !first {
		ip = "" // the PROXY header is not read yet, so the only known address is the proxy's; omit it
	}
	offered := ln.tls != nil
	doc, _ := json.Marshal(info{ // cannot fail: the struct has only plain fields
		ID: s.id(), Name: s.Name(), Version: set.Version, Proto: 1, GitCommit: set.GitCommit,
		Go: runtime.Version(), Host: host, Port: port, Headers: !set.NoHeaders, Auth: auth,
		TLS: offered && (first || !ln.tlsOptions.Optional), TLSOptional: offered && (ln.tlsOptions.Optional || c.kind == ConnWebSocket),
		TLSVerify:  offered && ln.tls.ClientAuth >= tls.RequireAnyClientCert,
		MaxPayload: max(payload, 0), JetStream: set.JetStream, ClientID: ci.ID, ClientIP: ip,
		Nonce: nonce, Cluster: set.Cluster, Domain: set.Domain, ConnectURLs: urls, APILevel: set.APILevel, LameDuck: why == infoLameDuck, Connected: why == infoOnConnect, Account: account,
		System: account != "" && account == set.SystemAccount,
	})
	return slices.Concat([]byte("INFO "), doc, lineEnd)
}

// ConnectURLs returns the addresses that INFO offers for reconnecting.
func (s *Server) ConnectURLs() []string {
	if cluster := s.urls.Load(); cluster != nil {
		return *cluster
	}
	return s.set.Load().ConnectURLs
}

// WebSocketURLs is [Server.ConnectURLs] for WebSocket clients.
func (s *Server) WebSocketURLs() []string {
	if cluster := s.wsURLs.Load(); cluster != nil {
		return *cluster
	}
	return nil
}

// Addr returns the address listened on; nil before Start.
func (s *Server) Addr() net.Addr {
	if addr := s.ListenAddr(ConnStandard); addr != nil {
		return addr
	}
	return nil
}

// ClientURL returns a URL under which clients on this machine reach the server, such as
// "nats://127.0.0.1:4222". It is empty before Start.
func (s *Server) ClientURL() string { return s.URL(ConnStandard) }

// DialAddr returns the address at which this machine reaches a listener on addr. It replaces an
// unspecified host, such as 0.0.0.0, with loopback.
func DialAddr(addr string) string {
	if host, port, err := net.SplitHostPort(addr); err == nil && net.ParseIP(host).IsUnspecified() {
		return net.JoinHostPort("127.0.0.1", port)
	}
	return addr
}

// ID returns the server id, a public server nkey ("N...").
// The first call in a process takes about two milliseconds.
func (s *Server) ID() string { return s.id() }

// Key returns the server's nkey pair, whose public key is the server ID.
func (s *Server) Key() nkeys.KeyPair { return s.key }

// Name returns the server name, by default the id.
func (s *Server) Name() string { return cmp.Or(s.name, s.id()) }

// Account returns the default account, [GlobalAccount].
func (s *Server) Account() *Account { return s.acc }

// handlerGrace is how long Shutdown waits for handlers after its context has ended.
const handlerGrace = time.Second

// Shutdown stops listening, writes the queues and disconnects all clients. If ctx ends first, it
// closes the remaining connections at once and returns ctx's error. After Shutdown has returned, no
// client calls a handler, unless a handler was still running a second after ctx ended.
func (s *Server) Shutdown(ctx context.Context) error {
	s.mu.Lock()
	s.closed = true
	closeAll(s.ports)
	clients := slices.AppendSeq(slices.AppendSeq(s.admitted(), maps.Values(s.refused)), maps.Keys(s.upgrading))
	s.mu.Unlock()
	for _, c := range clients {
		c.finish(errShutdown, "")
	}
	done := make(chan struct{})
	go func() {
		s.serving.Wait()
		close(done)
	}()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
	}
	for _, c := range clients {
		c.disconnect(errShutdown)
	}
	select {
	case <-done:
	case <-time.After(handlerGrace):
		s.log.Error("shut down while a handler is still running")
	}
	return fmt.Errorf("shut down: clients were cut off: %w", ctx.Err())
}

// Stats is a snapshot of the server's counters.
type Stats struct {
	Start         time.Time
	Connections   int    // clients connected now
	TotalConns    uint64 // clients accepted since Start
	Subscriptions int    // current subscriptions, including internal ones
	Internal      int    // the part of Subscriptions that does not belong to clients
	InMsgs        uint64 // messages received from clients
	InBytes       uint64 // bytes of header and data received from clients
	OutMsgs       uint64 // messages sent to clients
	OutBytes      uint64
	SlowConsumers uint64 // clients disconnected because they did not keep up
	Stalls        uint64 // times a publisher was held back for a slow consumer
	StaleConns    uint64 // clients disconnected because they did not answer PINGs
	AuthErrors    uint64
	ProtoErrors   uint64 // clients disconnected for protocol or TLS errors
}

// addTo adds the account's counters to st.
func (a *Account) addTo(st *Stats) {
	st.Subscriptions += a.index.Len()
	st.Internal += int(a.own.Load())
	st.InMsgs += a.inMsgs.Load()
	st.InBytes += a.inBytes.Load()
	st.OutMsgs += a.outMsgs.Load()
	st.OutBytes += a.outBytes.Load()
	st.SlowConsumers += a.slow.Load()
}

// Sockets returns the number of client connections, including those that are being refused
// or upgraded.
func (s *Server) Sockets() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.clients) + len(s.refused) + len(s.upgrading)
}

// Stats returns the server's counters.
func (s *Server) Stats() Stats {
	s.mu.Lock()
	conns := len(s.clients)
	s.mu.Unlock()
	st := Stats{
		Start: s.start, Connections: conns, TotalConns: s.total.Load(), Stalls: s.stalls.Load(), StaleConns: s.stale.Load(),
		AuthErrors: s.authErrors.Load(), ProtoErrors: s.protoErrors.Load(),
	}
	for _, a := range s.allAccounts() {
		a.addTo(&st)
	}
	return st
}

// ConnInfo describes a client connection for monitoring.
type ConnInfo struct {
	ClientInfo
	Start         time.Time
	LastActivity  time.Time
	RTT           time.Duration // round-trip time of the last PING; 0 before the first PONG
	Pending       int64         // bytes queued for the client
	Subscriptions int
	InMsgs        uint64
	InBytes       uint64
	OutMsgs       uint64
	OutBytes      uint64
	TLS           bool
	TLSVersion    string // such as "1.3"; empty without TLS
	TLSCipher     string
}

// Conns returns the clients connected now, sorted by ID.
func (s *Server) Conns() []ConnInfo {
	s.mu.Lock()
	clients := s.admitted()
	s.mu.Unlock()
	list := make([]ConnInfo, 0, len(clients))
	for _, c := range clients {
		list = append(list, c.describe())
	}
	slices.SortFunc(list, func(a, b ConnInfo) int { return cmp.Compare(a.ID, b.ID) })
	return list
}
