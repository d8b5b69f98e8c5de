package broker

import (
	"cmp"
	"time"

	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker/sender"
	"petiole/internal/nats/wire"
)

// This file names and counts a client as a sender. throttle.go limits it.

// sending is a client's state as a sender, for one login and one version of the settings. It belongs to
// the read loop. With headers and limits off, a message costs the tests of stamps and limited.
type sending struct {
	set  *settings
	info *ClientInfo

	stamps  bool // see Options.SenderHeaders
	limited bool // see Options.PublishLimits
	stamp   sender.Stamp
	header  []byte // the buffer for the current message's header

	// These are nil until the client publishes.
	usage    *sender.Usage
	bucket   *sender.Bucket
	releases []func()
}

// follow applies the present settings and login.
func (s *sending) follow(set *settings, info *ClientInfo) {
	if s.set == set && s.info == info {
		return
	}
	s.end()
	s.set, s.info = set, info
	s.limited = s.limit().Rate > 0 && info.Account != set.SystemAccount
	s.stamps = set.SenderHeaders
	if s.stamps {
		s.stamp = sender.NewStamp(info.verifiedUser(), info.clientName())
	}
}

// end releases the usage and the bucket.
func (s *sending) end() {
	for _, release := range s.releases {
		release()
	}
	*s = sending{}
}

// admittedUser returns the name or key of the user whose rights the client has, or "". Unlike that, the field
// User may be a mere claim.
func (c *ClientInfo) admittedUser() string {
	if c.Admission == nil || c.Admission.User == nil || c.Admission.Nameless || c.Admission.User.Name == Guest {
		return ""
	}
	return cmp.Or(c.Admission.User.Name, c.Admission.User.NKey)
}

// verifiedUser is admittedUser if the client has proved to be that user.
func (c *ClientInfo) verifiedUser() string {
	if c.anonymous {
		return ""
	}
	return c.admittedUser()
}

func (c *ClientInfo) clientName() string { return sender.ClientName(cmp.Or(c.MQTTClient, c.Name)) }

// isAnonymous reports whether a client is the user u only because that is the no_auth_user. u may be nil.
func (a *auth) isAnonymous(id *identity, u *User) bool {
	named := id.arg.User != "" || id.arg.NKey != "" || a.mapUsers
	return !named && u != nil && a.noAuth != nil && u.Name == a.noAuth.Name && u.NKey == a.noAuth.NKey
}

// maxKeptHeader is the size up to which a client keeps the buffer of a stamped header.
const maxKeptHeader = 4 << 10

// stamped returns the header of m with the true sender. It is valid until the next call.
func (c *client) stamped(m *wire.Event) []byte {
	s, header := &c.sending, sender.Strip(m.Header)
	if guard.Internal(m.Subject) {
		return header
	}
	if len(c.pub.later) > 0 { // a handler still needs an earlier header
		s.header = nil
	}
	header = s.stamp.Append(s.header[:0], header)
	if cap(header) <= maxKeptHeader {
		s.header = header
	}
	return header
}

// SizeOf returns the bytes of m that count towards max_payload. It belongs to the read loop.
func (k *Conn) SizeOf(m *wire.Event) int {
	if k.c.sending.stamps {
		return len(k.c.stamped(m)) + len(m.Data)
	}
	return len(m.Header) + len(m.Data)
}

// usage returns where the client's publications are counted.
func (c *client) usage() *sender.Usage {
	s := &c.sending
	if s.usage == nil {
		id := sender.ID{Account: s.info.Account, User: s.info.verifiedUser(), IP: s.info.IP, Client: s.info.clientName()}
		if arg := c.cred.Load(); arg != nil && arg.mqttAssigned { // each connection gets another ID
			id.Client = ""
		}
		usage, release := c.srv.senders.Usage(id)
		usage.SetConnection(s.info.clientName(), c.addr())
		s.usage, s.releases = usage, append(s.releases, release)
	}
	return s.usage
}

// noteActivity records that the read loop has input to process.
func (c *client) noteActivity() {
	now := time.Now()
	c.activity.Store(now.UnixNano())
	c.readAt = c.srv.senders.Clock(now)
}

// LargestSenders returns the n senders that have published most in the last minute, also on closed connections.
func (s *Server) LargestSenders(n int) []sender.Report { return s.senders.Largest(n) }
