package broker

import (
	"cmp"
	"encoding/json"
	"time"

	"petiole/internal/nats/access/secret"
	"petiole/internal/nats/wire"
)

// This file handles CONNECT.

// connectArg is the JSON argument of CONNECT.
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

	// These obsolete fields selected an account. Setting them is an error, as in nats-server.
	Account    string `json:"account"`
	NewAccount bool   `json:"new_account"`

	mqttClient, mqttVersion string // from the CONNECT of an MQTT client
	mqttAssigned            bool   // see Credentials.Assigned
}

// connectChecked lists fields of CONNECT that this server ignores, but that must have the right
// type.
type connectChecked struct {
	Import        *SubjectPermission `json:"import"`
	Export        *SubjectPermission `json:"export"`
	RemoteAccount string             `json:"remote_account"`
	ProxySig      string             `json:"proxy_sig"`
}

// loginWithoutConnect handles an unauthenticated client whose input does not begin like CONNECT. If
// there is a no_auth_user, the client logs in as that user, which helps people who type the
// protocol by hand. Otherwise the connection is closed. It reports whether parsing must stop. rest
// is the unprocessed input.
func (c *client) loginWithoutConnect(rest []byte) bool {
	if a := c.listener(c.srv.set.Load()).auth; a.noAuth != nil || !a.on() { // a reload may just have turned authentication off
		if !c.authenticate(&connectArg{}, rest) {
			return true
		}
		c.connected = false // the client has not sent CONNECT, and may still do so
		return false
	}
	c.srv.authErrors.Add(1)
	c.fail(wire.ErrAuthorization)
	return true
}

// onConnect handles CONNECT. A repeated CONNECT keeps the options that it does not mention, ends
// all subscriptions and authenticates again. rest is the input after the CONNECT.
func (c *client) onConnect(doc, rest []byte) {
	said := struct {
		connectArg
		connectChecked
	}{Echo: true, Verbose: true, Pedantic: true}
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

// authenticate logs the client in with the credentials in arg, and reports whether that succeeded.
// rest is the client's input that has not been processed yet.
func (c *client) authenticate(arg *connectArg, rest []byte) bool {
	c.rtt.CompareAndSwap(0, int64(time.Since(c.start))) // an estimate until the first PONG
	if c.ws != nil {
		c.ws.addCookies(arg)
	}
	for !c.closing.Load() {
		set, revision := c.srv.set.Load(), c.srv.revisions.Load()
		id, before, began := c.identity(arg), c.acc.name, time.Now()
		adm, err := c.awaitDecision(set, id, rest)
		if err != nil && set.Admit != nil && time.Since(began) >= c.listener(set).authTimeout && !c.closing.Load() {
			// The login timeout passed while Options.Admit was deciding, so report a timeout.
			c.srv.authErrors.Add(1)
			c.fail(wire.ErrAuthTimeout)
		}
		if c.closing.Load() {
			break // the client has left or timed out
		}
		if done, ok := c.applyLogin(set, revision, id, adm, err); done {
			if ok {
				c.loggedIn(before)
			}
			return ok
		}
	}
	return false
}

// applyLogin applies a login decision. set and revision are the settings and the value of
// Server.revisions that the decision was based on. done is false if the settings or the revision
// have changed since, so the decision must be made again. ok reports whether the client is
// admitted.
func (c *client) applyLogin(set *settings, revision uint64, id *identity, adm *Admission, err error) (done, ok bool) {
	c.srv.reload.RLock()
	defer c.srv.reload.RUnlock()
	c.authMu.Lock()
	defer c.authMu.Unlock()
	arg := id.arg
	if err != nil {
		if c.srv.set.Load() != set {
			return false, false
		}
		c.recordAttempt(arg)
		if set.Admit != nil {
			c.refuse(adm, err)
		}
		c.srv.authErrors.Add(1)
		c.noteRefusal(arg)
		c.log.Warn("client failed to authenticate", "user", c.claimedName(arg.User), "nkey", c.claimedName(arg.NKey), "addr", c.addr(), "reason", err)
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
	info.anonymous = c.listener(set).auth.isAnonymous(id, user)
	info.Name, info.Lang, info.Version = arg.Name, arg.Lang, arg.Version
	info.MQTTClient, info.MQTTVersion = arg.mqttClient, arg.mqttVersion
	info.Headers = arg.Headers && !set.NoHeaders
	info.NoResponders = arg.NoResponders
	if !c.join(c.srv.account(info.Account)) {
		c.log.Warn("client refused: its account has reached its connection limit", "account", info.Account, "user", secret.Mask(info.User), "addr", c.addr())
		c.info.Store(&info) // so that the disconnect event names the account
		c.fail(wire.ErrMaxAccountConn)
		return true, false
	}
	c.info.Store(&info)
	c.applySettings(set)
	c.connected = true
	c.cred.Store(arg)
	c.proved = id.proved
	c.awaiting.Store(false)
	c.scheduleExpiry(adm)
	c.noteLogin(id)
	return true, true
}

func (c *client) identity(arg *connectArg) *identity {
	return &identity{
		arg:         arg,
		nonce:       c.nonce,
		cert:        c.cert.Load(),
		kind:        c.connType(),
		compareSlow: c.slowComparison(justWait),
	}
}
