package leafnode

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/access/pending"
	"petiole/internal/nats/access/secret"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
)

const (
	// claimTimeout bounds a call of [Options.Claim]. nats-server waits 2 s for the answer to CONNECT.
	claimTimeout = 2 * time.Second
	// maxRefusals bounds the log lines about refused connections within repeatEvery.
	maxRefusals = 1000
)

// Server accepts leaf nodes and keeps its remotes connected. It is safe for concurrent use.
type Server struct {
	broker   *broker.Server
	log      *slog.Logger
	loop     string // begins this server's subjects for detecting loops
	ctx      context.Context
	cancel   context.CancelCauseFunc
	running  sync.WaitGroup
	settings atomic.Pointer[settings]
	revision atomic.Uint64 // counts the changes of logins

	handshakes, handshakesVia *pending.Set // the connections before their login: on the port, and from Serve
	tlsRate                   rate

	oversize, overSubs, namesake, unsent, doubled, shared incident

	strict struct {
		sync.Mutex
		ids map[string]bool // the servers that have refused a message for its size
	}

	reloading sync.Mutex // held by Start and Reload
	started   bool

	mu      sync.Mutex
	port    net.Listener
	remotes []*remote
	members map[uint64]*member
	past    Stats                    // the counters of the connections that have ended
	carried map[string]*leftover     // by conn.carryKey
	scans   map[string]*consumerScan // by account

	refusals      map[string]bool // the addresses and reasons that were logged since refusalsSince
	refusalsSince time.Time
}

// member is a connection that has logged in.
type member struct {
	*conn
	up      bool   // the handshake is complete
	release func() // see Options.Claim; belongs to the connection's goroutine
	left    chan struct{}
	ousted  string // the ID of the server whose connection this one has replaced
}

// leftover is what an ended connection leaves for the peer's next one.
type leftover struct {
	expected map[string]*expectation
	at       time.Time
}

// settings are checked [Options]. They are immutable.
type settings struct {
	Options
	logins *broker.LeafLogins
}

func newSettings(o Options) (set *settings, err error) {
	set = &settings{Options: o}
	set.Remotes = slices.Clone(o.Remotes)
	if l := o.Listener; l != nil {
		if set.logins, err = broker.NewLeafLogins(l.Users, l.TLS != nil && l.TLSOptions.MapUsers); err == nil {
			err = l.Compression.check()
		}
		if _, ok := parseVersion(l.MinVersion); err == nil && l.MinVersion != "" && !ok {
			err = fmt.Errorf("min_version %q: not a version such as 2.10.0", l.MinVersion)
		}
		if err != nil {
			return nil, fmt.Errorf("leafnodes: %w", err)
		}
	}
	for i := range o.Remotes {
		if err := o.Remotes[i].check(); err != nil {
			return nil, fmt.Errorf("leafnodes: remote %d: %w", i+1, err)
		}
		set.Remotes[i].Isolate = o.Remotes[i].Isolate || o.Isolate
	}
	return set, nil
}

// Check returns the error that [New] would return.
func Check(o Options) error {
	_, err := newSettings(o)
	return err
}

// New returns a server that neither listens nor dials yet. The caller must close it.
func New(b *broker.Server, o Options) (*Server, error) {
	set, err := newSettings(o)
	if err != nil {
		return nil, err
	}
	s := &Server{
		broker: b, log: cmp.Or(o.Log, slog.New(slog.DiscardHandler)), loop: guard.LoopPrefix + rand.Text(),
		members: map[uint64]*member{}, carried: map[string]*leftover{},
		handshakes: pending.NewSet(maxHandshakes, handshakeGrace), handshakesVia: pending.NewSet(maxHandshakes, handshakeGrace),
	}
	s.settings.Store(set)
	s.ctx, s.cancel = context.WithCancelCause(context.Background())
	context.AfterFunc(s.ctx, b.WatchLogins(s.recheck))
	return s, nil
}

func (s *Server) options() *Options { return &s.settings.Load().Options }

func (s *Server) writeDeadline() time.Duration {
	return cmp.Or(max(s.options().WriteDeadline, 0), s.broker.Settings().WriteDeadline)
}

// loopSubject returns the subject that this server must not get back in the account.
func (s *Server) loopSubject(account string) string { return s.loop + hash(account, 8) }

// Start opens the port, and dials the remotes in the background.
func (s *Server) Start() error {
	s.reloading.Lock()
	defer s.reloading.Unlock()
	if l := s.options().Listener; l != nil && !l.NoListen {
		addr := net.JoinHostPort(cmp.Or(l.Host, "0.0.0.0"), strconv.Itoa(max(cmp.Or(l.Port, DefaultPort), 0)))
		port, err := s.broker.Network().Listen(addr)
		if err != nil {
			return fmt.Errorf("listen for leaf nodes on %s; set another address in `leafnodes { listen }`: %w", addr, err)
		}
		s.mu.Lock()
		s.port = port
		s.mu.Unlock()
		if !s.begin() {
			_ = port.Close()
			return broker.ErrServerClosed
		}
		go func() {
			defer s.running.Done()
			s.acceptLoop(port)
		}()
	}
	s.started = true
	s.applyRemotes()
	return nil
}

// begin counts a goroutine that Close waits for. It reports false if the server is closed.
func (s *Server) begin() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx.Err() != nil {
		return false
	}
	s.running.Add(1)
	return true
}

// Addr returns the address of the port, or nil.
func (s *Server) Addr() *net.TCPAddr {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.port == nil {
		return nil
	}
	addr, _ := s.port.Addr().(*net.TCPAddr)
	return addr
}

// StopListening closes the port for good. The connections stay.
func (s *Server) StopListening() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.port != nil {
		_ = s.port.Close()
	}
}

// Close lets the peers read their queued messages, ends all connections, and waits for them.
func (s *Server) Close() {
	s.StopListening()
	s.drain(func(*conn) bool { return true })
	s.mu.Lock()
	s.cancel(broker.ErrServerClosed)
	s.mu.Unlock()
	s.StopListening() // Start may have opened the port meanwhile
	s.running.Wait()
}

// drain drains the chosen connections at the same time.
func (s *Server) drain(chosen func(*conn) bool) {
	var all sync.WaitGroup
	for _, m := range s.list(true) {
		if chosen(m.conn) {
			all.Go(m.drain)
		}
	}
	all.Wait()
}

// Reload replaces the options, apart from Log and the port. Call it after the broker's own reload.
// Accepted peers that would now be refused, or get other rights, are disconnected in the
// background. After an error nothing has changed.
func (s *Server) Reload(o Options) error {
	set, err := newSettings(o)
	if err != nil {
		return err
	}
	s.reloading.Lock()
	defer s.reloading.Unlock()
	s.settings.Store(set)
	if s.started {
		s.applyRemotes()
	}
	s.recheck("")
	return nil
}

// applyRemotes starts and stops remotes to match the settings. The caller holds s.reloading.
func (s *Server) applyRemotes() {
	s.mu.Lock()
	old := slices.Clone(s.remotes)
	s.mu.Unlock()
	var now []*remote
	for configs := s.options().Remotes; len(configs) > 0; configs = configs[1:] {
		config := &configs[0]
		i := slices.IndexFunc(old, func(r *remote) bool { return r.config.Load().sameConnection(config) })
		if i < 0 {
			now = append(now, s.newRemote(config))
			continue
		}
		old[i].config.Store(config)
		now = append(now, old[i])
		old = slices.Delete(old, i, i+1)
	}
	s.drain(func(c *conn) bool { return slices.Contains(old, c.remote) })
	for _, r := range old {
		if r.stop != nil {
			r.stop(errReconfigured)
			<-r.done // its successor must not look like a loop
		}
	}
	for _, r := range now {
		if r.stop == nil && s.begin() {
			var ctx context.Context
			ctx, r.stop = context.WithCancelCause(s.ctx)
			go func() {
				defer s.running.Done()
				r.run(ctx)
			}()
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.remotes = now
}

// recheck checks the logins and the limit of an account's accepted peers again; "" stands for all
// accounts. It does not block.
func (s *Server) recheck(account string) {
	s.revision.Add(1)
	go func() {
		counts := map[string]int{}
		for _, m := range s.list(false) { // oldest first
			name := m.about.Account
			if m.login == nil || account != "" && name != account {
				continue
			}
			counts[name]++
			if s.exceeds(name, counts[name]) {
				m.cancel(wire.ErrMaxAccountConn)
			} else {
				go m.login.recheck()
			}
		}
	}()
}

// exceeds reports whether n accepted peers are too many for the account.
func (s *Server) exceeds(account string, n int) bool {
	_, own := s.broker.Lookup(account)
	return own.MaxLeafs != 0 && n > own.MaxLeafs
}

// list returns the connections that have logged in, oldest first. With up, it returns only those that
// have completed their handshake.
func (s *Server) list(up bool) []*member {
	s.mu.Lock()
	defer s.mu.Unlock()
	list := slices.SortedFunc(maps.Values(s.members), func(a, b *member) int { return cmp.Compare(a.about.ID, b.about.ID) })
	return slices.DeleteFunc(list, func(m *member) bool { return up && !m.up })
}

// info returns the INFO for an accepted connection, without the fields of its handshake.
func (s *Server) info(c *conn) *info {
	set := s.broker.Settings()
	doc := &info{
		ID: s.broker.ID(), Name: s.broker.Name(), Version: set.Version, Proto: protocolLevel, Headers: !set.NoHeaders, Auth: true,
		MaxPayload: set.MaxPayload, JetStream: set.JetStream, APILevel: set.APILevel, ClientID: c.about.ID,
		Cluster: set.Cluster, Domain: set.Domain, URLs: []string{}, InfoOnConnect: true, Origins: true,
	}
	if l := s.options().Listener; l != nil && l.URLs != nil {
		doc.URLs = append(doc.URLs, l.URLs()...)
	}
	return doc
}

// AnnounceURLs sends the current [Listener.URLs] to the accepted peers.
func (s *Server) AnnounceURLs() {
	for _, m := range s.list(true) {
		if !m.about.Solicited {
			m.send(document("INFO", s.info(m.conn)))
		}
	}
}

// join ends a handshake: it lists the connection, and gives it a leaf in the broker.
func (s *Server) join(c *conn) error {
	set, a := s.broker.Settings(), &c.about
	denied := guard.OwnJetStream
	if a.Account == set.SystemAccount {
		denied = slices.Concat(guard.OwnJetStream, guard.OwnCluster)
	}
	c.rights.send, c.rights.receive = c.rights.send.Denying(denied), c.rights.receive.Denying(denied)
	c.replies.wrapper, c.replies.acks = newWrapper(), newAcks(c.lastingPeer(), set.Domain, cmp.Or(set.Cluster, set.ServerName, s.options().Identity, s.broker.Name()))
	c.inbound.subs = map[broker.Interest]*broker.LeafSubscription{}
	c.account = s.broker.Account().Named(a.Account)
	c.loop = s.loopSubject(a.Account)

	m := &member{conn: c, left: make(chan struct{})}
	replaced, err := s.enter(m)
	if err != nil {
		return err
	}
	for _, old := range replaced { // two connections would deliver each message twice, and look like a loop
		old.cancel(errReplaced)
		select {
		case <-old.left:
		case <-c.ctx.Done():
			return context.Cause(c.ctx)
		}
	}
	if claim := s.options().Claim; claim != nil && !a.Solicited {
		ctx, cancel := context.WithTimeout(c.ctx, claimTimeout)
		defer cancel()
		release, err := claim(ctx, *a)
		if errors.Is(err, ErrAccountFull) {
			return err
		}
		if err != nil {
			return &refusal{errReplaced.text, err}
		}
		m.release = release
	}

	s.mu.Lock()
	before := s.carried[c.carryKey()]
	delete(s.carried, c.carryKey())
	s.mu.Unlock()
	if before != nil {
		c.takeOver(before.expected)
	}
	c.domain.begin(s.options().Names, a)
	c.log = c.log.With("name", a.Name, "account", a.Account)
	client := broker.ClientInfo{ID: a.ID, Name: a.Name, User: a.User, Version: a.Version, IP: a.IP, Port: a.Port, Headers: c.headers}
	if c.login != nil {
		client.Admission = c.login.admitted.Load()
	}
	c.leaf = c.account.NewLeaf(broker.LeafOptions{
		Name: a.Name, Client: client, Send: c.forward, Refuses: c.refuses,
		Congested: func([]byte) <-chan struct{} { return c.queue.congested.long() },
		Kind: &broker.LeafNode{
			Cluster: a.Cluster, ServerID: a.ServerID, Spoke: a.Spoke, Isolated: a.Isolated, Crowded: c.queue.crowded.long, Refused: c.onRefused,
			ToHub: c.toHub.Load, Uploaded: c.onUpload,
			Rights: broker.Permissions{Publish: c.rights.receive, Responses: c.responses.permission},
		},
	})
	_, _ = c.leaf.Subscribe(c.replies.acks.prefix+">", "") // cannot fail: the subject is valid
	return nil
}

// enter lists m, unless its account has too many leaf nodes. It returns the older connections of the
// same peer.
func (s *Server) enter(m *member) (replaced []*member, err error) {
	a, key := &m.about, m.about.Key()
	_, own := s.broker.Lookup(a.Account)
	s.mu.Lock()
	defer s.mu.Unlock()
	others := 0
	for _, other := range s.members {
		switch o := &other.about; {
		case a.Solicited || o.Solicited || o.Account != a.Account:
		case o.Name == a.Name && o.Key() == key:
			replaced, m.ousted = append(replaced, other), o.ServerID
			if other.ousted == a.ServerID && o.ServerID != a.ServerID { // a restarted server would have a new ID
				s.namesake.report(a.Name)
			}
		case other.ctx.Err() == nil:
			others++
		}
	}
	if !a.Solicited && own.MaxLeafs != 0 && others >= own.MaxLeafs {
		return nil, ErrAccountFull
	}
	s.members[a.ID] = m
	return replaced, nil
}

// connected reports a connection whose handshake is complete.
func (s *Server) connected(c *conn) {
	s.mu.Lock()
	s.members[c.about.ID].up = true
	s.past.Total++
	s.mu.Unlock()
	i := c.info()
	c.log.Info("leaf-node connection is up", "user", secret.Mask(i.User), "remote_account", i.RemoteAccount, "domain", i.Domain, "compression", i.Compression, "tls", i.TLS)
	if fn := s.options().OnConnect; fn != nil {
		fn(i)
	}
}

// leave counts a connection that has ended, and undoes join.
func (s *Server) leave(c *conn, why error) {
	c.mu.Lock()
	unsent := c.queue.close()
	c.mu.Unlock()
	lost := c.drops[causeClosed].n.Add(uint64(unsent)) // with those that came during a drain
	i, recent := c.info(), c.expectations(carryOver)
	s.mu.Lock()
	m := s.members[i.ID]
	s.past.count(i, why)
	if len(recent) > 0 {
		maps.DeleteFunc(s.carried, func(_ string, l *leftover) bool { return time.Since(l.at) > carryOver })
		s.carried[c.carryKey()] = &leftover{recent, time.Now()}
	}
	delete(s.members, i.ID)
	s.mu.Unlock()
	if m == nil {
		return
	}
	defer close(m.left)
	c.domain.disconnect()
	if m.release != nil {
		m.release()
	}
	if !m.up {
		return
	}
	if lost > 0 {
		s.unsent.report(i.Name)
		c.log.Warn("messages for a leaf node were lost with its connection", "at_least", lost, "cause", causeNames[causeClosed])
	}
	level := slog.LevelWarn
	if errors.Is(why, broker.ErrServerClosed) || errors.Is(why, errReconfigured) || errors.Is(why, io.EOF) && !i.Solicited {
		level = slog.LevelInfo
	}
	c.log.Log(context.Background(), level, "leaf-node connection is down", "reason", why)
	if fn := s.options().OnDisconnect; fn != nil {
		fn(i, why)
	}
}

// logRefusal logs an accepted connection that has ended during its handshake.
func (s *Server) logRefusal(c *conn, why error) {
	if errors.Is(why, io.EOF) { // such as a load balancer's check
		c.log.Debug("leaf node left before its login")
		return
	}
	key := c.about.IP + " " + c.about.Name + " " + why.Error() // a refused peer tries again each second
	s.mu.Lock()
	if time.Since(s.refusalsSince) >= repeatEvery {
		s.refusals, s.refusalsSince = map[string]bool{}, time.Now()
	}
	level := slog.LevelDebug
	if !s.refusals[key] && len(s.refusals) < maxRefusals {
		s.refusals[key], level = true, slog.LevelWarn
	}
	s.mu.Unlock()
	c.log.Log(context.Background(), level, "leaf node refused", "name", c.about.Name, "reason", why)
}

// count adds a connection's messages, and the reason for its end if it has one.
func (st *Stats) count(i Info, why error) {
	st.InMsgs, st.InBytes = st.InMsgs+i.InMsgs, st.InBytes+i.InBytes
	st.OutMsgs, st.OutBytes = st.OutMsgs+i.OutMsgs, st.OutBytes+i.OutBytes
	for why, n := range i.Dropped {
		st.Dropped[why] += n
	}
	refused, _ := errors.AsType[*refusal](why)
	switch {
	case errors.Is(why, wire.ErrSlowConsumer):
		st.Slow++
	case errors.Is(why, wire.ErrStale):
		st.Stale++
	case errors.Is(why, errLoop):
		st.Loops++
	case errors.Is(why, wire.ErrAuthTimeout), errors.Is(why, wire.ErrAuthorization), refused != nil && refused.text == wire.ErrAuthorization.Error():
		st.AuthErrors++
	}
}

// Stats returns the counters.
func (s *Server) Stats() Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	st := s.past
	for _, m := range s.members {
		if m.up {
			st.Connections++
			st.count(m.info(), nil)
		}
	}
	return st
}

// Conns returns the connections, oldest first.
func (s *Server) Conns() (list []Info) {
	for _, m := range s.list(true) {
		list = append(list, m.info())
	}
	return list
}

// Remotes returns the state of each remote, in the order of [Options.Remotes]. It is empty before
// Start.
func (s *Server) Remotes() (list []RemoteStatus) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.remotes {
		list = append(list, r.snapshot())
	}
	return list
}

func (s *Server) member(id uint64) *member {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.members[id]
}

// Subjects returns the sorted subjects that the peer of a connection has subscribed to.
func (s *Server) Subjects(id uint64) (list []string) {
	m := s.member(id)
	if m == nil {
		return nil
	}
	m.mu.Lock()
	seen := map[broker.Interest]bool{}
	for in := range m.inbound.subs {
		if !seen[unmarked(in)] {
			seen[unmarked(in)], list = true, append(list, in.Subject)
		}
	}
	m.mu.Unlock()
	slices.Sort(list)
	return list
}

// Kick ends a connection, and reports whether it exists. A solicitor connects again.
func (s *Server) Kick(id uint64) bool {
	m := s.member(id)
	if m != nil {
		m.cancel(broker.ErrKicked)
	}
	return m != nil
}
