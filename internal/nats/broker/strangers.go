package broker

// This file finds the ports that anybody can use, so that they can be kept from the network and from foreign web pages.

// Strangers returns the ports on which a client with neither credentials nor a certificate meets no
// login at all, or may use every subject. They are named by connection type, or [PortMQTTPlain]. Each has
// that client's user, which is nil if the port checks no login. The result also covers ports that o does not
// open, and ignores [Options.Admit].
func Strangers(o *Options) (map[string]*User, error) {
	a, err := newAuth(o)
	if err != nil {
		return nil, err
	}
	listeners, err := newListeners(o, a)
	if err != nil {
		return nil, err
	}
	open := map[string]*User{}
	for port, l := range listeners {
		switch adm, ok := l.admitStranger(port); {
		case !ok:
		case !l.auth.on():
			open[port] = nil
		case l.auth.mqtt.restrict(adm, "stranger").User.unrestricted():
			open[port] = adm.User
		}
	}
	return open, nil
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
