package broker

import (
	"cmp"
	"fmt"
	"strings"

	"petiole/internal/base/network"
)

// This file finds the ports that anybody can use, so that they can be kept from the network and from foreign web pages.

// Strangers returns the ports on which a client with neither credentials nor a certificate meets no
// login at all, or may use every subject. They are named by connection type, or [PortMQTTPlain]. Each has
// that client's user, which is nil if the port checks no login. The result also covers ports that o does not
// open, and ignores [Options.Admit].
func Strangers(o *Options) (map[string]*User, error) {
	listeners, err := listenersOf(o)
	open := map[string]*User{}
	for port, l := range listeners {
		if u, ok := l.opensTo(port); ok {
			open[port] = u
		}
	}
	return open, err
}

func listenersOf(o *Options) (map[string]*listener, error) {
	a, err := newAuth(o)
	if err != nil {
		return nil, err
	}
	return newListeners(o, a)
}

// opensTo is [Strangers] for one port.
func (l *listener) opensTo(port string) (u *User, open bool) {
	adm, ok := l.admitStranger(port)
	if !ok || !l.auth.on() {
		return nil, ok
	}
	return adm.User, l.auth.mqtt.restrict(adm, "stranger").User.unrestricted()
}

// guardWebSocket keeps strangers from one protocol of the WebSocket port, if they would get past the logins or the
// ACL of the other there. Loopback stays open, because web tills use it. So does a port whose host is not chosen yet.
func guardWebSocket(o *Options, ports map[string]*listener) {
	if o.WebSocket == nil || o.MQTT == nil || o.WebSocket.Host == "" || network.IsLoopback(o.WebSocket.Host) {
		return
	}
	reachable := func(port string, at *ListenerOptions) bool {
		_, open := ports[port].opensTo(port)
		return open && at != nil && !network.IsLoopback(at.Host)
	}
	m := cmp.Or(o.MQTTLogins, &MQTTLogins{})
	guest, natsOpen := ports[ConnWebSocket].opensTo(ConnWebSocket)
	_, mqttOpen := ports[ConnMQTTWS].opensTo(ConnMQTTWS)
	switch {
	case !natsOpen:
		wanted := o.WebSocket.NoAuthUser != "" || reachable(ConnMQTT, o.MQTT) || reachable(PortMQTTPlain, o.MQTTPlain)
		if mqttOpen && !wanted {
			ports[ConnMQTTWS].guard()
		}
	case guest == nil || guest.Name == Guest:
		if !mqttOpen || m.ACL != nil {
			ports[ConnWebSocket].guard()
		}
	case (m.ACL != nil || m.Passwords != nil) && cmp.Or(guest.Account, GlobalAccount) == cmp.Or(m.Account, GlobalAccount):
		ports[ConnWebSocket].guard() // the owner wants guests, but mosquitto's files do not limit them
	}
}

// guard makes a new listener demand a login.
func (l *listener) guard() {
	l.auth, l.guarded = l.auth.withoutAnonymous(), true
	l.auth.mqtt = l.auth.mqtt.withoutAnonymous()
}

// Logins says in words who can log in at each port. The ports are named as for [Strangers].
func Logins(o *Options) (map[string][]string, error) {
	listeners, err := listenersOf(o)
	all := map[string][]string{}
	for port, l := range listeners {
		all[port] = l.logins(port)
	}
	return all, err
}

func (l *listener) logins(port string) (who []string) {
	if _, open := l.opensTo(port); open {
		return []string{"anyone"}
	}
	if _, admitted := l.admitStranger(port); admitted {
		who = append(who, "anyone, with limits")
	}
	kind := strings.TrimSuffix(port, "_PLAIN")
	for a := l.auth; a != nil; a = a.second {
		var users []string
		for name, u := range a.users {
			if u.permits(kind) && name != Guest {
				users = append(users, name)
			}
		}
		if n := len(users); n == 1 {
			who = append(who, fmt.Sprintf("the user %q", users[0]))
		} else if n > 1 {
			who = append(who, fmt.Sprint(n, " users"))
		}
		if len(a.nkeys) > 0 {
			who = append(who, "users with an nkey")
		}
		if a.token != "" {
			who = append(who, "clients with the token")
		}
	}
	if m := l.auth.mqtt; m != nil && m.Passwords != nil {
		who = append(who, "the users of password_file")
	}
	if l.needsCert() {
		who = append(who, "a client needs a certificate")
	}
	if l.guarded {
		who = append(who, "nobody without a login, because the port's other protocol is guarded")
	}
	return who
}

// admitStranger tries a client with neither credentials nor a certificate.
func (l *listener) admitStranger(port string) (*Admission, bool) {
	id := &identity{arg: &connectArg{}, kind: port}
	if port == PortMQTTPlain {
		id.kind = ConnMQTT
	}
	adm, decided, err := l.auth.mqtt.admit(l.auth, id)
	if !decided {
		adm, err = l.auth.listed(id)
	}
	lacksCert := l.needsCert() && !l.tlsOptions.Optional
	return adm, err == nil && !lacksCert
}

// unrestricted reports whether the user may use every subject of its account. u may be nil.
func (u *User) unrestricted() bool {
	if u == nil || u.Permissions == nil {
		return true
	}
	p := u.Permissions
	return p.Publish.AllowsAll() && p.Subscribe.AllowsAll() &&
		(p.Responses == nil || len(p.Publish.Allow) > 0) && (p.Topics == nil || p.Topics.AllowAll())
}
