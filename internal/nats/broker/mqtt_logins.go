package broker

import (
	"petiole/internal/nats/access/mosquitto"
)

// MQTTLogins are logins and rights in mosquitto's style. They apply only to MQTT clients.
type MQTTLogins struct {
	// Passwords has the hashes of a password file, by user. If it is not nil, a client needs a login.
	Passwords map[string]string
	// Anonymous admits clients without a user name, even if others need a login.
	Anonymous bool
	// CommonName makes the CN of a client's certificate its user name.
	CommonName bool
	// Account is the account of these users; "" is [GlobalAccount].
	Account string
	// Permissions, if not nil, limit these users.
	Permissions *Permissions
	// ACL, if not nil, limits every MQTT client, in addition to its user's permissions.
	ACL *mosquitto.ACL
}

// Admits reports whether m, and not the server's list of users, gives the user of that name its login.
// The name of an anonymous client is empty. hasUsers says whether that list has any for the port.
func (m *MQTTLogins) Admits(user string, hasUsers bool) bool {
	return m != nil && (m.Passwords[user] != "" || user == "" && m.Anonymous || m.admitsCommonName(user, hasUsers))
}

// admitsCommonName reports whether a certificate suffices for a name that the server does not list. Beside listed
// users it needs a list of rights, or it would escape all permissions.
func (m *MQTTLogins) admitsCommonName(name string, hasUsers bool) bool {
	return m.CommonName && name != "" && (m.ACL != nil || !hasUsers)
}

// withoutAnonymous returns m for a port on which every client needs a login. m may be nil.
func (m *MQTTLogins) withoutAnonymous() *MQTTLogins {
	if m == nil {
		return nil
	}
	named := *m
	named.Anonymous = false
	return &named
}

// admit decides the login of a client. If decided is false, the server's other logins apply. a holds those.
func (m *MQTTLogins) admit(a *auth, id *identity) (adm *Admission, decided bool, err error) {
	if m == nil {
		return nil, false, nil
	}
	name := id.arg.User
	switch hash := m.Passwords[name]; {
	case m.CommonName && id.cert != nil && id.kind == ConnMQTT:
		name = id.cert.Subject.CommonName
		if u := a.users[name]; u != nil && u.permits(id.kind) {
			return &Admission{User: u}, true, nil
		}
		if a.users[name] != nil || !m.admitsCommonName(name, len(a.users)+len(a.nkeys) > 0) {
			return nil, true, ErrNotAuthorized
		}
	case hash != "":
		if !a.knows(id, hash, id.arg.Pass) {
			return nil, true, ErrNotAuthorized
		}
	case m.Anonymous && !a.on(): // no name can be verified
		name = ""
	case !m.Anonymous || a.mapUsers || name != "" || id.arg.Pass != "":
		return nil, false, nil
	}
	return &Admission{User: &User{Name: name, Account: m.Account, Permissions: m.Permissions}}, true, nil
}

// restrict returns adm with the rights that the access control list gives the client.
func (m *MQTTLogins) restrict(adm *Admission, clientID string) *Admission {
	if m == nil || m.ACL == nil {
		return adm
	}
	restricted, user, may := *adm, User{}, Permissions{}
	if adm.User != nil {
		user = *adm.User
	}
	if user.Permissions != nil {
		may = *user.Permissions
	}
	name := user.Name
	if name == Guest {
		name = ""
	}
	may.Topics = m.ACL.For(name, clientID)
	user.Permissions, restricted.User = &may, &user
	return &restricted
}
