package broker

import (
	"cmp"
	"net"
	"slices"
)

// An attached client is an MQTT client that is a part of the program, such as a bridge. It names its user and proves
// nothing. The logins and the TLS of the ports do not apply to it, but the user's permissions do.

// portAttached stands for an attached client where others are named by their connection type.
const portAttached = "ATTACHED"

// AttachMQTT connects an attached client, and returns its end of the connection.
func (s *Server) AttachMQTT() (net.Conn, error) { return s.inProcess(portAttached) }

// Attached reports whether the connection comes from [Server.AttachMQTT].
func (k *Conn) Attached() bool { return k.c.attached }

// AttachedUser returns the user of that name or nkey for an attached client, or nil. The empty name is that of
// an anonymous user.
func (o *Options) AttachedUser(name string) *User {
	if name == "" {
		return &User{}
	}
	if i := slices.IndexFunc(o.Users, func(u User) bool { return cmp.Or(u.Name, u.NKey) == name }); i >= 0 {
		return &o.Users[i]
	}
	if m := o.MQTTLogins; m != nil && m.Passwords[name] != "" {
		return &User{Name: name, Account: m.Account, Permissions: m.Permissions}
	}
	return nil
}

func admitAttached(set *settings, id *identity) (*Admission, error) {
	user := set.AttachedUser(id.arg.User)
	if user == nil {
		return nil, errUserGone
	}
	return set.MQTTLogins.restrict(&Admission{User: user}, id.arg.mqttClient), nil
}
