package mqtt

import (
	"cmp"
	"time"

	"github.com/nats-io/nkeys"

	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
)

// This file finds the present rights of a user whose client is not connected: the owner of a session or a will.

// Grants judges the logins that a JWT or an auth callout has decided.
type Grants interface {
	// Of returns what a session keeps of a login. ok is false for other logins.
	Of(adm *broker.Admission) (grant mqttsession.Grant, ok bool)
	// User returns the user that a grant's claims describe now, or nil if they are no longer valid. known is false
	// if it cannot tell. It must not block.
	User(claims string) (user *broker.User, known bool)
}

// grant returns what the client's session must keep of its login.
func (c *conn) grant() mqttsession.Grant {
	if former, _ := c.srv.replacedUser(); former != "" && former == owner(c.client.Info()) {
		return byConfiguration // so that no client of WebSocket inherits the session
	}
	if c.opts.Grants == nil {
		return mqttsession.Grant{}
	}
	grant, ok := c.opts.Grants.Of(c.client.Info().Admission)
	if !ok && c.srv.broker.Settings().Admit != nil {
		return byConfiguration
	}
	return grant
}

// byConfiguration is the grant of a user whom the configuration has admitted, while JWTs or an auth callout admit others.
var byConfiguration = mqttsession.Grant{Claims: "configuration"}

// replacedUser returns the top-level no_auth_user and that of WebSocket, if the second replaces the first for MQTT
// over WebSocket. A store may have the first as the owner of those clients' sessions.
func (s *Server) replacedUser() (former, present string) {
	l := logins{Settings: s.broker.Settings()}
	webHasOwn := l.WebSocket != nil && l.WebSocket.NoAuthUser != "" && l.WebSocket.NoAuthUser != l.NoAuthUser
	mqttHasOwn := l.MQTT != nil && l.MQTT.NoAuthUser != ""
	if !webHasOwn || mqttHasOwn {
		return "", ""
	}
	if u := l.listed(l.NoAuthUser); u == nil || len(u.ConnTypes) > 0 { // it is still used there, or never was
		return "", ""
	}
	return l.NoAuthUser, l.WebSocket.NoAuthUser
}

// formerOwner returns [mqttsession.Connect.Former].
func (c *conn) formerOwner() string {
	former, present := c.srv.replacedUser()
	if !c.client.OverWebSocket() || present != owner(c.client.Info()) {
		return ""
	}
	return former
}

// adopts returns [mqttsession.Connect.Adopts].
func (c *conn) adopts() bool {
	l := logins{Settings: c.srv.broker.Settings()}
	return l.decides("") && l.find(c.acc.Name(), "") == nil
}

// logins looks users up in one configuration.
type logins struct {
	broker.Settings
	grants Grants                  // may be nil
	index  map[string]*broker.User // Users by name or nkey; nil for a single lookup
}

func newLogins(set broker.Settings, grants Grants) *logins {
	l := &logins{set, grants, make(map[string]*broker.User, len(set.Users))}
	for i := range set.Users {
		l.index[cmp.Or(set.Users[i].Name, set.Users[i].NKey)] = &set.Users[i]
	}
	return l
}

// listed returns the user of that name or nkey in the configuration's list, or nil.
func (l *logins) listed(name string) *broker.User {
	for i := 0; l.index == nil && i < len(l.Users); i++ {
		if u := &l.Users[i]; cmp.Or(u.Name, u.NKey) == name {
			return u
		}
	}
	return l.index[name]
}

// decides reports whether the configuration alone decides the login of that name.
func (l *logins) decides(name string) bool {
	return l.Admit == nil || l.MQTTLogins != nil && l.MQTTLogins.Passwords[name] != ""
}

// find returns the user as whom the configuration admits the owner of that name to account, or nil. name is empty
// after a login with a token, or without credentials.
func (l *logins) find(account, name string) (user *broker.User) {
	port := cmp.Or(l.MQTT, &broker.ListenerOptions{})
	own := cmp.Or(l.MQTTLogins, &broker.MQTTLogins{})
	global := account == broker.GlobalAccount
	listed := l.listed(name)
	portLogin := port.User != "" || port.Token != ""
	hasUsers := port.User != "" || (!portLogin && len(l.Users) > 0)
	open := !l.AuthRequired && !portLogin && own.Passwords == nil
	admitsGuests := l.Guests && own.Passwords == nil
	var web broker.ListenerOptions // its login is valid for MQTT over WebSocket if MQTT itself needs none
	if l.WebSocket != nil && (open || own.Anonymous || admitsGuests) {
		web = l.WebSocket.ListenerOptions
	}
	isPortUser := name == port.User || (global && name == web.User)
	takesToken := port.User == "" && cmp.Or(port.Token, l.AuthToken) != ""
	switch {
	case name != "" && isPortUser:
		user = &broker.User{Name: name}
	case global && name == "" && (takesToken || web.Token != ""):
		user = &broker.User{}
	case own.Admits(name, hasUsers) && (listed == nil || portLogin):
		user = &broker.User{Name: name, Account: own.Account, Permissions: own.Permissions}
	case portLogin:
	case open, admitsGuests && (name == "" || name == broker.Guest):
		user = &broker.User{}
	case name != "":
		user = listed
	case own.Passwords == nil || port.NoAuthUser != "":
		user = l.listed(cmp.Or(port.NoAuthUser, l.NoAuthUser))
	}
	if user != nil && (cmp.Or(user.Account, broker.GlobalAccount) != account || !user.MayUseMQTT()) {
		return nil
	}
	return user
}

// configures reports whether the configuration alone decides the login of a session's user.
func (l *logins) configures(s *mqttsession.Session) bool {
	return l.decides(s.Owner) || s.Grant == byConfiguration
}

// ownerless implements [mqttsession.Options.Ownerless]. The user of a JWT or an auth callout may return with another one.
func (l *logins) ownerless(account string, s *mqttsession.Session) bool {
	return l.configures(s) && l.find(account, s.Owner) == nil
}

// ownerOf returns the user of a session, or nil if its login has ended. known is false if only the client's credentials
// could tell.
func (l *logins) ownerOf(account string, s *mqttsession.Session) (user *broker.User, known bool) {
	if mqttsession.IsBridge(s.ClientID) {
		return l.AttachedUser(s.Owner), true
	}
	if l.configures(s) {
		return l.find(account, s.Owner), true
	}
	if s.Grant.Expires != 0 && time.Now().Unix() >= s.Grant.Expires {
		return nil, true
	}
	if l.grants == nil {
		return nil, false
	}
	user, known = l.grants.User(s.Grant.Claims)
	if user != nil && user.NKey != s.Owner { // an auth callout has named the user
		user = &broker.User{Name: s.Owner, Permissions: user.Permissions}
	}
	return user, known
}

// access implements [mqttsession.Options.Access].
func (l *logins) access(account string, s *mqttsession.Session) func(*mqttsession.Subscription) guard.Access {
	user, known := l.ownerOf(account, s)
	switch {
	case !known:
		return nil
	case user == nil:
		return func(*mqttsession.Subscription) guard.Access { return guard.NoAccess }
	}
	p := *cmp.Or(user.Permissions, &broker.Permissions{})
	if own := l.MQTTLogins; own != nil && own.ACL != nil {
		p.Topics = own.ACL.For(user.Name, s.ClientID)
	}
	return func(sub *mqttsession.Subscription) guard.Access { return accessOf(&p, sub) }
}

// allowWill reports whether the author of a will may publish to subject in account.
func (l *logins) allowWill(account string, a willAuthor, subject string) bool {
	name := a.user
	user := &broker.User{Name: name}
	if l.decides(name) {
		user = l.find(account, name)
	} else if nkeys.IsValidPublicUserKey(name) { // a JWT's user has no name in the access control list
		user.Name = ""
	}
	if user == nil {
		return false
	}
	if own := l.MQTTLogins; own != nil && own.ACL != nil {
		rights := own.ACL.For(user.Name, a.clientID)
		if !rights.MayPublish([]byte(cmp.Or(a.written, subject))) {
			return false
		}
	}
	return user.Permissions.MayPublish(subject)
}
