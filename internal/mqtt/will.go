package mqtt

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"net/url"
	"slices"
	"time"

	"petiole/internal/broker"
	"petiole/internal/jetstream/session"
	"petiole/internal/mqtt/packet"
	"petiole/internal/wire"
)

// willUser begins a line that precedes the header block of a [session.Will]. The line names the user
// whose rights decide on the will, and is not published.
const willUser = "Nmqtt-User"

// checkWill applies mappings and permissions to the will in a CONNECT. It returns nil if the client
// has no will, or a mapping drops it.
func (c *conn) checkWill(w *packet.Will) (*session.Will, error) {
	if w == nil {
		return nil, nil
	}
	m, err := c.compose(&packet.Packet{QoS: w.QoS, Retain: w.Retain, Topic: w.Topic, Payload: w.Payload, Properties: w.Properties})
	if err != nil {
		return nil, err
	}
	verdict := reserved(m)
	if verdict == broker.Delivered {
		verdict = c.client.Check(m)
	}
	switch {
	case verdict == broker.Delivered:
	case verdict == broker.DroppedByMapping, isBridgeState(m.Subject): // a bridge works without its state
		return nil, nil
	default:
		return nil, breach(packet.NotAuthorized, "the client may not publish its will to %q: %v", m.Subject, verdict)
	}
	delay, _ := w.Properties.Int(packet.WillDelay)
	header := append(appendText(nil, willUser, []byte(owner(c.client.Info()))), m.Header...)
	return &session.Will{
		Subject: string(m.Subject), Reply: string(m.Reply), Header: header, Data: bytes.Clone(m.Data),
		Retain: w.Retain, Delay: delay,
	}, nil
}

// cutWillUser splits the header of a will into its user and its header block.
func cutWillUser(header []byte) (user string, block []byte) {
	rest, ok := bytes.CutPrefix(header, []byte(willUser+": "))
	if !ok {
		return "", header
	}
	name, block, _ := bytes.Cut(rest, []byte("\r\n"))
	user, err := url.PathUnescape(string(name))
	if err != nil {
		return string(name), block
	}
	return user, block
}

// recheckWill discards the will of a closing connection whose login no longer allows it. This also
// covers logins that the configuration does not list, which [configAllows] cannot judge.
func (c *conn) recheckWill(why error) {
	if c.willSubject == "" || c.left.Load() {
		return
	}
	user := c.client.Info().Admission.User
	if errors.Is(why, wire.ErrAuthorization) || errors.Is(why, wire.ErrRevoked) || user != nil && !user.Permissions.MayPublish(c.willSubject) {
		c.ending.DropWill = true
		c.srv.dropped(DropDenied, "account", c.acc.Name(), "mqtt_client", c.id, "subject", c.willSubject, "reason", reasonWillDenied)
	}
}

const reasonWillDenied = "the user has lost the right to publish its will"

// configAllows reports whether the configuration lets user publish to subject in account. user is
// empty after a login with a token, or without credentials.
func configAllows(set broker.Settings, account, user, subject string) bool {
	port := cmp.Or(set.MQTT, &broker.ListenerOptions{})
	own := cmp.Or(set.MQTTLogins, &broker.MQTTLogins{})
	listed := slices.ContainsFunc(set.Users, func(u broker.User) bool { return u.Name == user })
	switch {
	case own.ACL != nil && !own.ACL.MayPublishAs(user, []byte(subject)):
		return false
	case own.Admits(user) && !listed:
		return cmp.Or(own.Account, broker.GlobalAccount) == account
	case own.Passwords != nil && !set.AuthRequired && port.User == "" && port.Token == "":
		return false
	case set.Admit != nil: // only the client's credentials could tell, and they are not stored
		return true
	case port.User != "" || port.Token != "":
		return user == port.User
	case !set.AuthRequired, user == "" && set.AuthToken != "", set.Guests && (user == "" || user == "$guest"):
		return true
	}
	user = cmp.Or(user, port.NoAuthUser, set.NoAuthUser)
	for i := range set.Users {
		if u := &set.Users[i]; cmp.Or(u.Name, u.NKey) == user {
			return cmp.Or(u.Account, broker.GlobalAccount) == account && u.Permissions.MayPublish(subject)
		}
	}
	return false
}

// PublishWill makes one attempt to publish a will, if its user still has the right. At QoS 1 and 2 it
// returns when the streams have answered, or the time for that has passed.
func (s *Server) PublishWill(ctx context.Context, account string, w *session.Will) {
	user, header := cutWillUser(w.Header)
	if !configAllows(s.broker.Settings(), account, user, w.Subject) {
		s.dropped(DropDenied, "account", account, "subject", w.Subject, "reason", reasonWillDenied)
		return
	}
	acc := s.broker.Account().Named(account)
	m := &wire.Event{Subject: []byte(w.Subject), Reply: []byte(w.Reply), Header: header, Data: w.Data}
	if isNodeDeath(m.Subject) {
		m.Data = withTimestamp(m.Data, time.Now())
	}
	if headerQoS(header) == 0 {
		acc.PublishWill(m, nil)
		return
	}
	done := make(chan []broker.Lack, 1)
	acc.PublishWill(m, &broker.Receipt{Done: func(lacks []broker.Lack) { done <- lacks }})
	ctx, cancel := context.WithTimeout(ctx, s.opts.Load().Timeout)
	defer cancel()
	select {
	case lacks := <-done:
		for _, l := range lacks {
			s.lost(DropWill)
			s.dropped(DropWill, "account", account, "subject", w.Subject, "stream", l.Stream.Name, "reason", l.Reason)
		}
	case <-ctx.Done():
		if errors.Is(ctx.Err(), context.DeadlineExceeded) { // after a stop the next start publishes a stored will
			s.lost(DropWill)
		}
		s.dropped(DropWill, "account", account, "subject", w.Subject, "reason", reasonTimeout)
	}
}

// Leave begins the stop of the server. It refuses new clients, closes the connections that have a will,
// and waits until their wills are published or ctx ends. It reports whether there was such a connection.
func (s *Server) Leave(ctx context.Context) bool {
	s.sessions.Store(nil)
	var closing []*conn
	for _, a := range s.accounts.Range {
		for _, c := range a.(*account).withWill.Range {
			closing = append(closing, c.(*conn))
			go c.(*conn).client.Shutdown() // it writes to the socket
		}
	}
	for _, c := range closing {
		select {
		case <-c.gone:
		case <-ctx.Done():
		}
	}
	return len(closing) > 0
}
