package broker

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"strconv"
	"time"

	"petiole/internal/nats/access/secret"
	"petiole/internal/nats/wire"
)

// ErrNeedsRestart is the error of [Server.Reload] for an option that cannot change at run time.
var ErrNeedsRestart = errors.New("needs a restart")

// Reload replaces the options of a running server. If Host, Port, ServerName or JetStream is set to
// another value, the error wraps [ErrNeedsRestart]. NoListen, Domain, Version, GitCommit, APILevel,
// Network, Log, AfterRead, Unanswered, Known, OnDenied and OnInboxDenied keep their values. After an error nothing has changed.
//
// Clients are treated as in nats-server. A client is disconnected if:
//   - its user was removed or moved to another account;
//   - its credentials are no longer valid ("Authorization Violation");
//   - it is among the arbitrary clients beyond a lowered MaxConn of the server or its account;
//   - it has more subscriptions than it may now have;
//   - its certificate is no longer pinned;
//   - its web page's origin is no longer allowed, which nats-server cannot reload.
//
// The other clients get their new permissions, and an error for each subscription that they lose.
// New TLS connections use the new certificates. Existing ones stay, except as [client.checkChain] says.
func (s *Server) Reload(opts Options) error {
	old := s.set.Load()
	for _, same := range []struct {
		name     string
		old, now any
	}{
		{"host", old.Host, opts.Host},
		{"port", old.Port, opts.Port},
		{"server name", old.ServerName, opts.ServerName},
		{"JetStream", old.JetStream, opts.JetStream},
	} {
		if same.old != same.now && !reflect.ValueOf(same.now).IsZero() {
			return fmt.Errorf("%s can not change while the server runs: %w", same.name, ErrNeedsRestart)
		}
	}
	if (opts.WebSocket == nil) != (old.WebSocket == nil) || (opts.MQTT == nil) != (old.MQTT == nil) || (opts.MQTTPlain == nil) != (old.MQTTPlain == nil) {
		return fmt.Errorf("no port can be opened or closed while the server runs: %w", ErrNeedsRestart)
	}
	opts.Host, opts.Port, opts.ServerName, opts.JetStream = old.Host, old.Port, old.ServerName, old.JetStream
	opts.NoListen, opts.Network, opts.Domain = old.NoListen, old.Network, old.Domain
	opts.Version, opts.GitCommit, opts.APILevel, opts.Log, opts.AfterRead = old.Version, old.GitCommit, old.APILevel, old.Log, old.AfterRead
	opts.Unanswered = old.Unanswered
	opts.Known, opts.OnDenied, opts.OnInboxDenied = old.Known, old.OnDenied, old.OnInboxDenied
	set, err := newSettings(opts)
	if err != nil {
		return err
	}
	// Hold both locks while the settings change. Each login is then applied entirely before or
	// after the change. Each new connection is either in the list of clients to recheck, or is
	// accepted under the new settings.
	s.reload.Lock()
	s.mu.Lock()
	defer s.set.Swap(set).retire() // wakes the paused clients, once they have their new permissions
	s.applyAccounts(set)
	clients := s.admitted()
	s.mu.Unlock()
	s.reload.Unlock()
	s.accountsChanged()
	s.noteReload()
	members := make(map[string]int)
	for i, c := range clients {
		if i < len(clients)-max(set.MaxConn, 0) {
			c.expel(wire.ErrMaxConn)
			continue
		}
		if err := c.checkPin(); err != nil {
			c.log.Info("client disconnected: its login is no longer valid", "cid", c.info.Load().ID, "reason", errNotPinned)
			c.noteExpulsion()
			c.disconnect(err)
			continue
		}
		if err := c.checkChain(set); err != nil {
			c.log.Info("client disconnected: its login is no longer valid", "cid", c.info.Load().ID, "reason", err)
			c.expel(wire.ErrAuthorization)
			continue
		}
		if reason := c.checkOrigin(set); reason != "" {
			c.log.Info("client disconnected: its login is no longer valid", "cid", c.info.Load().ID, "reason", reason)
			c.expel(wire.ErrAuthorization)
			continue
		}
		if set.Admit == nil {
			c.reauthenticate(set)
		}
		name := c.info.Load().Account
		if own := s.configured(name); own != nil && own.MaxConn != 0 && !c.closing.Load() {
			members[name]++
			if members[name] > own.MaxConn {
				c.expel(wire.ErrMaxAccountConn)
				continue
			}
		}
		if interval := c.listener(set).pingInterval; interval != c.listener(old).pingInterval {
			c.mu.Lock()
			if c.pinger != nil {
				c.pinger.Reset(interval)
			}
			c.mu.Unlock()
		}
	}
	if set.Admit != nil {
		s.reconsider(set, clients)
	}
	return nil
}

// expel closes the connection. It first sends err to the client, if the connection setup has got
// far enough for protocol lines.
func (c *client) expel(err *wire.Error) {
	c.noteExpulsion()
	if c.ready.Load() {
		c.fail(err)
	} else {
		c.disconnect(err)
	}
}

// reauthenticate checks the client's credentials again, and applies its new permissions.
func (c *client) reauthenticate(set *settings) {
	revision := c.srv.revisions.Load()
	c.authMu.Lock() // a concurrent CONNECT may be changing the user
	arg := c.cred.Load()
	if arg == nil && (c.awaiting.Load() || !c.ready.Load()) {
		c.awaiting.Store(c.listener(set).auth.on()) // the client has not logged in yet, so only update whether a login is required of it
		c.authMu.Unlock()
		return
	}
	id := c.identity(arg)
	if arg == nil {
		id.arg = &connectArg{} // the client never sent CONNECT, because no login was required, so check it with empty credentials
	}
	id.proved = c.proved
	c.authMu.Unlock()

	adm, err := c.decide(set, id, c.info.Load().Admission)

	c.srv.reload.RLock()
	defer c.srv.reload.RUnlock()
	c.authMu.Lock()
	defer c.authMu.Unlock()
	info := *c.info.Load()
	if c.closing.Load() || c.cred.Load() != arg || c.srv.outdated(set, revision, info.Account) {
		return // the client or the settings changed meanwhile, and that change triggers its own check
	}
	switch {
	case err == nil && adm.User.account() != info.Account:
		c.noteExpulsion()
		c.finish(errMoved, "")
		return
	case err == nil:
	case set.Admit == nil && !c.listener(set).auth.has(info.User):
		c.noteExpulsion()
		c.finish(errUserGone, "")
		return
	default:
		told := wire.ErrAuthorization
		errors.As(err, &told)
		if set.Admit != nil {
			c.refuse(adm, err)
		}
		c.srv.authErrors.Add(1)
		c.log.Info("client disconnected: its login is no longer valid", "cid", info.ID, "user", secret.Mask(info.User), "reason", err)
		c.expel(told)
		return
	}
	c.proved = id.proved
	c.notePassword(id.password)
	info.Admission = adm
	c.info.Store(&info)
	c.scheduleExpiry(adm)
	if most := c.maxSubs(); most != 0 && c.numSubs() > max(most, 0) {
		c.log.Info("client disconnected: it has more subscriptions than the limit", "cid", info.ID, "user", secret.Mask(info.User), "limit", max(most, 0))
		c.expel(wire.ErrMaxSubs)
		return
	}
	var perms *perms
	if adm.User != nil {
		perms = newPerms(adm.User.Permissions)
	}
	was := c.perms.Load()
	if was.same(perms) {
		return
	}
	if k := c.foreign.Load(); k != nil {
		k.keepPerms(was)
	}
	c.out.mu.Lock()
	if was != nil && perms != nil {
		perms.replies, perms.pruned = was.replies, was.pruned
	}
	c.perms.Store(perms)
	c.out.mu.Unlock()
	c.changed.Add(1)
	c.mu.Lock()
	subs := make([]*clientSub, 0, len(c.subs))
	for _, sub := range c.subs {
		subs = append(subs, sub)
	}
	c.mu.Unlock()
	for _, sub := range subs {
		c.recheck(sub)
	}
	if k := c.foreign.Load(); k != nil {
		go k.proto.PermissionsChanged()
	}
}

// numSubs counts the subscriptions as the client sees them. One MQTT filter may have two subjects.
func (c *client) numSubs() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.foreign.Load() == nil {
		return len(c.subs)
	}
	owners := map[any]bool{}
	for _, sub := range c.subs {
		owners[sub.foreign.Owner] = true
	}
	return len(owners)
}

// same reports whether p and o grant the same permissions.
func (p *perms) same(o *perms) bool {
	if p == nil || o == nil {
		return p == o
	}
	return reflect.DeepEqual(p.pub, o.pub) && reflect.DeepEqual(p.sub, o.sub) && reflect.DeepEqual(p.responses, o.responses) &&
		reflect.DeepEqual(p.topics, o.topics)
}

// recheck ends sub if the client's current permissions do not allow it. An MQTT client's subscription
// only pauses.
func (c *client) recheck(sub *clientSub) {
	ok, filter := true, false
	if p := c.perms.Load(); p != nil {
		ok, filter = p.maySubscribe(sub.subject, sub.group())
	}
	if sub.foreign != nil {
		sub.foreign.denied.Store(!ok)
		sub.filter.Store(filter || !ok)
		sub.updateAccess()
		return
	}
	sub.filter.Store(filter)
	if ok {
		sub.updateAccess()
	}
	if ok || sub.closed.Load() {
		return
	}
	c.unsubscribe(sub, true)
	c.deniedSubs.add(sub.subject)
	text := "Permissions Violation for Subscription to " + strconv.Quote(sub.subject)
	if sub.queue != "" {
		text += " using queue " + strconv.Quote(sub.queue)
	}
	c.sendErr(text + " (sid " + strconv.Quote(string(sub.sid)) + ")")
	c.log.Info("subscription ended: no longer permitted", "cid", c.info.Load().ID, "user", secret.Mask(c.info.Load().User), "subject", sub.subject, "queue", sub.queue)
}

// Lame reports whether the server is in lame duck mode, and so accepts no clients.
func (s *Server) Lame() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lame
}

// LameDuck drains the server so that its clients do not all reconnect at once. It stops listening,
// sends INFO with ldm, and waits for grace. Then it disconnects the clients one by one, spread over
// the rest of duration and at most a second apart. Until then they are served as usual. LameDuck
// returns when no client is left or ctx ends. The caller must still call [Server.Shutdown].
func (s *Server) LameDuck(ctx context.Context, duration, grace time.Duration) error {
	s.mu.Lock()
	if s.closed || s.lame {
		s.mu.Unlock()
		return ErrServerClosed
	}
	s.lame = true
	closeAll(s.ports)
	clients := s.admitted()
	s.mu.Unlock()
	if len(clients) == 0 {
		return nil
	}
	set := s.set.Load()
	for _, c := range clients {
		if c.async.Load() {
			c.text(s.infoLine(c, set, c.tls.Load(), infoLameDuck), false)
			c.flush()
		}
	}
	timer := time.NewTimer(grace)
	defer timer.Stop()
	wait := func() error {
		select {
		case <-timer.C:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if err := wait(); err != nil {
		return err
	}
	left := duration - grace
	if left <= 0 {
		left = time.Second
	}
	pause := min(left/time.Duration(len(clients)), time.Second)
	rand.Shuffle(len(clients), func(i, j int) { clients[i], clients[j] = clients[j], clients[i] })
	due := time.Now()
	for i, c := range clients {
		c.finish(errShutdown, "")
		due = due.Add(pause)
		// Sleep only when more than a millisecond ahead of schedule. With thousands of clients, the
		// pause between two is shorter than a timer can measure.
		if d := time.Until(due); i < len(clients)-1 && d > time.Millisecond {
			timer.Reset(d)
			if err := wait(); err != nil {
				return err
			}
		}
	}
	return nil
}
