package broker

import (
	"cmp"
	"encoding/json"
	"time"

	"petiole/internal/secret"
	"petiole/internal/wire"
)

// How a client says who it is.

// connectArg is the document of CONNECT.
type connectArg struct {
	Verbose      bool   `json:"verbose"`
	Pedantic     bool   `json:"pedantic"`
	TLSRequired  bool   `json:"tls_required"`
	Token        string `json:"auth_token"`
	User         string `json:"user"`
	Pass         string `json:"pass"`
	Name         string `json:"name"`
	Lang         string `json:"lang"`
	Version      string `json:"version"`
	Protocol     int    `json:"protocol"`
	Echo         bool   `json:"echo"`
	Headers      bool   `json:"headers"`
	NoResponders bool   `json:"no_responders"`
	NKey         string `json:"nkey"`
	Sig          string `json:"sig"`
	JWT          string `json:"jwt"`

	// Once asked for an account of that name; an error today, as with nats-server.
	Account    string `json:"account"`
	NewAccount bool   `json:"new_account"`
}

// connectChecked is what CONNECT may hold that counts for nothing here, but has
// to be of the right type.
type connectChecked struct {
	Import        *subjectLists `json:"import"`
	Export        *subjectLists `json:"export"`
	RemoteAccount string        `json:"remote_account"`
	ProxySig      string        `json:"proxy_sig"`
}

type subjectLists struct {
	Allow []string `json:"allow"`
	Deny  []string `json:"deny"`
}

// due ends clients that send anything but CONNECT, however little of it, while
// they are not authenticated. Without it they count as the user for those
// without credentials, if there is one: whoever types the protocol need not
// begin with it.
// rest is what it has sent.
func (c *client) due(rest []byte) bool {
	if a := c.listener(c.srv.set.Load()).auth; a.noAuth != nil || !a.on() { // the latter since a moment ago
		if !c.authenticate(&connectArg{}, rest) {
			return true
		}
		c.connected = false // CONNECT may still come
		return false
	}
	c.srv.authErrors.Add(1)
	c.fail(wire.ErrAuthorization)
	return true
}

// onConnect takes CONNECT. A client that sends another one keeps what that does
// not mention, but not its subscriptions, and has to prove again who it is. rest is what it
// has sent behind it.
func (c *client) onConnect(doc, rest []byte) {
	said := struct {
		connectArg
		connectChecked
	}{connectArg: connectArg{Echo: true, Verbose: true, Pedantic: true}}
	if c.connected {
		said.connectArg = *c.cred.Load()
	}
	if err := json.Unmarshal(doc, &said); err != nil {
		c.fail(wire.ErrParser)
		return
	}
	arg := said.connectArg
	headers := arg.Headers && !c.srv.set.Load().NoHeaders
	if c.connected {
		c.unsubscribeAll()
	}
	switch {
	case !c.authenticate(&arg, rest):
		return
	case arg.Account != "" || arg.NewAccount:
		c.srv.authErrors.Add(1)
		c.fail(wire.ErrAuthorization)
		return
	case arg.Protocol < 0 || arg.Protocol > 1:
		c.fail(wire.ErrProtocol)
		return
	case arg.NoResponders && !headers:
		c.fail(wire.ErrNoResponders)
		return
	}
	c.verbose, c.pedantic, c.echo, c.noResp = arg.Verbose, arg.Pedantic, arg.Echo, arg.NoResponders
	c.protocol = arg.Protocol
	c.headers.Store(headers)
	c.ok()
}

// unsubscribeAll ends the client's subscriptions.
func (c *client) unsubscribeAll() {
	c.mu.Lock()
	subs := make([]*clientSub, 0, len(c.subs))
	for _, sub := range c.subs {
		subs = append(subs, sub)
	}
	c.mu.Unlock()
	for _, sub := range subs {
		c.unsubscribe(sub, false)
	}
}

// authenticate makes the client the user that its CONNECT names. It reports
// whether it may stay. Of rest see await.
func (c *client) authenticate(arg *connectArg, rest []byte) bool {
	c.rtt.CompareAndSwap(0, int64(time.Since(c.start))) // until a PONG tells
	for !c.closing.Load() {
		set, revision := c.srv.set.Load(), c.srv.revisions.Load()
		id, before, began := c.identity(arg), c.acc.name, time.Now()
		adm, err := c.await(set, id, rest)
		if err != nil && set.Admit != nil && time.Since(began) >= c.listener(set).authTimeout && !c.closing.Load() {
			// Whoever decides has waited for as long as the client may take.
			c.srv.authErrors.Add(1)
			c.fail(wire.ErrAuthTimeout)
		}
		if c.closing.Load() {
			break // it has left, or nobody waits for it any longer
		}
		if done, ok := c.become(set, revision, id, adm, err); done {
			if ok {
				c.loggedIn(before)
			}
			return ok
		}
	}
	return false
}

// become makes the client what has been decided with set, at the given revision of accounts,
// and reports whether it may stay. It is not done if there is to be decided anew.
func (c *client) become(set *settings, revision uint64, id *identity, adm *Admission, err error) (done, ok bool) {
	c.srv.reload.RLock()
	defer c.srv.reload.RUnlock()
	c.authMu.Lock()
	defer c.authMu.Unlock()
	arg := id.arg
	if err != nil {
		if c.srv.set.Load() != set {
			return false, false
		}
		c.claims(arg)
		if set.Admit != nil {
			c.refuse(adm, err)
		}
		c.srv.authErrors.Add(1)
		c.log.Warn("client failed to authenticate", "user", secret.Mask(arg.User), "nkey", secret.Mask(arg.NKey), "addr", c.addr(), "reason", err)
		c.fail(wire.ErrAuthorization)
		return true, false
	}
	user := adm.User
	if c.srv.outdated(set, revision, user.account()) {
		return false, false
	}
	c.mu.Lock()
	if c.authDue != nil {
		c.authDue.Stop()
	}
	c.mu.Unlock()
	info := *c.info.Load()
	var perms *perms
	switch {
	case user != nil:
		info.User = cmp.Or(user.Name, user.NKey)
		perms = newPerms(user.Permissions)
	case len(arg.Token) == 0:
		info.User = arg.User
	}
	if perms != nil || c.perms.Load() != nil {
		c.perms.Store(perms)
		c.pub.cache.Forget()
	}
	info.Account, info.Admission = user.account(), adm
	info.Name, info.Lang, info.Version = arg.Name, arg.Lang, arg.Version
	info.Headers = arg.Headers && !set.NoHeaders
	info.NoResponders = arg.NoResponders
	if !c.join(c.srv.account(info.Account)) {
		c.log.Warn("client refused: its account has as many as it may have", "account", info.Account, "user", secret.Mask(info.User), "addr", c.addr())
		c.info.Store(&info) // whoever is told of it hears whose it is
		c.fail(wire.ErrMaxAccountConn)
		return true, false
	}
	c.info.Store(&info)
	c.heed(set)
	c.connected = true
	c.cred.Store(arg)
	c.proved = id.proved
	c.awaiting.Store(false)
	c.until(adm)
	return true, true
}

func (c *client) identity(arg *connectArg) *identity {
	return &identity{arg: arg, nonce: c.nonce, cert: c.cert.Load(), kind: c.kind}
}
