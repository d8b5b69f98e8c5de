package broker

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"net"
	"time"

	"petiole/internal/nats/access/secret"
	"petiole/internal/nats/broker/known"
)

// This file records logins and refusals in the table of [Options.Known].

// knownLogin is a connection's entry in a table.
type knownLogin struct {
	table  *known.Table
	client known.Client
	way    known.Way
}

// knownClients returns nil unless the server remembers its clients.
func (s *Server) knownClients() *known.Table {
	set := s.set.Load()
	if set.Known == nil || set.Admit != nil {
		return nil
	}
	return set.Known()
}

func (c *client) knownAs(arg *connectArg) known.Client {
	user := secret.Mask(cmp.Or(arg.NKey, arg.User))
	return known.Client{IP: c.info.Load().IP, User: fmt.Sprintf("%.64s", user)}
}

// credentialsSeed keeps a fingerprint from being of use outside the process.
var credentialsSeed = maphash.MakeSeed()

func (c *client) credentials(arg *connectArg) known.Credentials {
	return known.Credentials(maphash.Comparable(credentialsSeed, [3]string{c.connType(), arg.Pass, arg.Token}))
}

func (c *client) noteLogin(id *identity) {
	c.judged.Store(true)
	if c.attached {
		return
	}
	arg := id.arg
	c.srv.lockouts.succeeded(c.info.Load().IP, cmp.Or(arg.NKey, arg.User))
	c.noteLogout() // a client may repeat CONNECT
	table := c.srv.knownClients()
	if table == nil {
		return
	}
	l := &knownLogin{table, c.knownAs(arg), known.Way{Password: id.password, Type: id.kind, Plain: c.plainPort}}
	if table.LoggedIn(l.client, l.way, c.credentials(arg), time.Now()) {
		c.known.Store(l)
	}
	if arg.mqttClient != "" {
		table.Identified(l.client, arg.mqttClient)
	}
}

// notePassword records that a connected client's password has got another name.
func (c *client) notePassword(name string) {
	l := c.known.Load()
	if l == nil || l.way.Password == name {
		return
	}
	next := *l
	next.way.Password = name
	if c.known.CompareAndSwap(l, &next) { // the connection may be ending
		l.table.Renamed(l.client, l.way, next.way)
	}
}

func (c *client) noteLogout() {
	if l := c.known.Swap(nil); l != nil {
		l.table.Left(l.client, l.way, time.Now())
	}
}

// noteRefusal records a failed login. A known client does not also count in [lockouts], whose alarm an
// operator cannot acknowledge.
func (c *client) noteRefusal(arg *connectArg) {
	c.judged.Store(true)
	if c.attached {
		return
	}
	table := c.srv.knownClients()
	isKnown := table != nil && table.Refused(c.knownAs(arg), c.credentials(arg), time.Now())
	if !isKnown {
		c.srv.lockouts.failed(c.info.Load().IP, cmp.Or(arg.NKey, arg.User), c.sock.LocalAddr().String())
	}
}

// noteExpulsion must run before the connection closes, so that the client's next login comes after it.
func (c *client) noteExpulsion() {
	if l := c.known.Swap(nil); l != nil {
		l.table.Expelled(l.client, l.way, time.Now())
	}
}

// noteFailedHandshake leaves a peer that has sent nothing to [client.noteEnd].
func (c *client) noteFailedHandshake(tc *tls.Conn, err error) {
	_, broken := errors.AsType[net.Error](err)
	silent := tc.ConnectionState().Version == 0 && (broken || errors.Is(err, io.EOF))
	if table := c.srv.knownClients(); table != nil && !silent && !c.closing.Load() {
		c.judged.Store(true)
		table.HandshakeFailed(c.info.Load().IP, time.Now())
	}
}

// noteEnd records that the connection has ended for this reason.
func (c *client) noteEnd(why error) {
	c.noteLogout()
	served := c.inMsgs.Load() > 0 // an open port needs no CONNECT
	if c.judged.Load() || served || errors.Is(why, errShutdown) {
		return
	}
	if table := c.srv.knownClients(); table != nil {
		table.HungUp(c.info.Load().IP, time.Now())
	}
}

func (s *Server) noteReload() {
	if table := s.knownClients(); table != nil {
		table.Reloaded()
	}
}
