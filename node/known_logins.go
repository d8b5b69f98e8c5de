package node

import (
	"cmp"
	"time"

	"petiole/internal/fleet/logins"
	"petiole/internal/nats/broker/known"
)

// This file shares the known clients with the hub.

// Logins returns the logins of the node's known clients. It is empty unless the plan may give them users.
func (n *Node) Logins(now time.Time) (list []logins.Login) {
	table := n.knownClients()
	if table == nil || !n.Config().Link.Clients {
		return nil
	}
	last, open := table.Logins(now)
	for _, r := range last {
		list = append(list, loginOf(r))
	}
	for _, r := range open {
		l := loginOf(r)
		l.Open = true
		list = append(list, l)
	}
	for _, lockout := range table.LockedOut(now) {
		if lockout.User != "" {
			l := loginOf(lockout.Record)
			l.LockedOut, l.Shared = true, lockout.Shared
			list = append(list, l)
		}
	}
	return list
}

func loginOf(r known.Record) logins.Login {
	return logins.Login{
		User: r.User, Secret: cmp.Or(r.Password, logins.Own), Type: r.Type,
		Addr:   cmp.Or(r.IP, logins.InProcess),
		Seen:   r.Seen,
		Probed: !r.Unprobed,
	}
}

func recordOf(l logins.Login) known.Record {
	r := known.Record{
		IP: ipOf(l.Addr), User: l.User,
		Type:     l.Type,
		Seen:     l.Seen,
		Unprobed: !l.Probed,
	}
	if l.Secret != logins.Own {
		r.Password = l.Secret
	}
	return r
}

func ipOf(addr string) string {
	if addr == logins.InProcess {
		return ""
	}
	return addr
}

// InheritLogins adds the clients of a replaced computer to the known ones.
func (n *Node) InheritLogins(list []logins.Login) {
	table := n.knownClients()
	if table == nil {
		return
	}
	records := make([]known.Record, len(list))
	for i, l := range list {
		records[i] = recordOf(l)
	}
	table.Inherit(records)
	n.clients.save()
}

// ForgetLogins removes the known clients at an address, except those that are connected.
func (n *Node) ForgetLogins(addr string) {
	if table := n.knownClients(); table != nil {
		table.Forget(ipOf(addr))
		n.clients.save()
	}
}
