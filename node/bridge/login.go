package bridge

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"net"
	"strings"
	"time"

	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/mqtt"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/mqttspec"
)

// This file opens the two sessions of a splice.

// receiveMaximum limits the messages that a broker of MQTT 5 sends ahead. More would wait unread, and the
// acknowledgements for `out` behind them.
const receiveMaximum = 100

func (s *splice) openLocal(ctx context.Context) error {
	props := packet.Properties(nil).
		AppendInt(packet.SessionExpiry, math.MaxUint32).
		AppendInt(packet.ReceiveMaximum, uint32(cmp.Or(s.Window, silentWindow)+maxAside))
	if s.MaxPacketSize > 0 {
		props = props.AppendInt(packet.MaximumPacketSize, uint32(s.MaxPacketSize))
	}
	login := &packet.ConnectFields{Version: packet.V5, ClientID: []byte(s.sessionID()), Username: []byte(s.As)}
	attach := func(context.Context) (net.Conn, error) { return s.host.Broker.AttachMQTT() }
	s.local.input = make(chan *packet.FromServer, readAhead)
	s.readers.Go(func() { s.local.read(s.open, attach, packet.AppendConnect(nil, login, props), mqttspec.MaxLength) })
	ack, err := s.await(ctx, &s.local, packet.Connack)
	switch {
	case err != nil:
		return err
	case ack.Reason == packet.NotAuthorized:
		return fmt.Errorf("this server has no user %q; correct `as`", s.As)
	case ack.Reason.Failed():
		return fmt.Errorf("this server refuses the bridge's session with code %v; its log has the cause", ack.Reason)
	}
	size, _ := ack.Properties.Int(packet.MaximumPacketSize)
	s.in.limit(size)
	session := s.session()
	for _, e := range session.Unreleased {
		s.in.open[e.Packet], s.in.cutShort = &opened{remote: e.Packet, hash: e.Hash}, true
	}
	s.loadAudiences()
	if len(session.Filters) > 0 {
		return nil
	}
	_, err = s.change(ctx, &s.local, packet.Subscribe, endingRecord+newEnding(s.host.Sessions()), noRetained)
	return err
}

// endingRecord begins the inert subscription that has the ending of a default client ID. The session carries it to
// other nodes and into backups. It is no filter, so no `in` has it.
const endingRecord = mqtt.RemoteFilterPrefix + "$id"

// endingOf returns the ending of a session's default client ID. A session from 0.8 has none, because the other broker
// knows it without.
func endingOf(session mqttsession.Bridge) string {
	for _, filter := range session.Filters {
		if ending, ok := strings.CutPrefix(filter, endingRecord); ok {
			return ending
		}
	}
	return ""
}

// newEnding returns the ending for a new session. It is that of the others, so a renamed bridge stays the same client.
func newEnding(sessions []mqttsession.Bridge) string {
	for _, other := range sessions {
		if len(other.Filters) > 0 {
			return endingOf(other)
		}
	}
	return "-" + strings.ToLower(rand.Text()[:8])
}

// clientID returns the ID at the other broker that belongs to the bridge's session here.
func (b *bridge) clientID(session mqttsession.Bridge) string {
	if b.CommonID {
		return b.ClientID + endingOf(session)
	}
	return b.ClientID
}

// loginRefusals explains the codes of a CONNACK.
var loginRefusals = map[packet.Reason]string{
	packet.UnsupportedVersion: "it lacks this version of MQTT; a reload tries both 5 and 3.1.1",
	packet.ClientIDInvalid:    "identifier rejected; check `client_id`",
	packet.ServerUnavailable:  "server unavailable",
	packet.BadCredentials:     "bad user name or password; check `user` and `password`",
	packet.NotAuthorized:      "not authorized; check `user`, `password`, `client_id` and the certificate",
}

// openRemote reports whether the other broker still had the session. With clean, that broker discards the session.
func (s *splice) openRemote(ctx context.Context, clientID string, clean bool) (resumed bool, err error) {
	props := packet.Properties(nil).AppendInt(packet.ReceiveMaximum, receiveMaximum)
	if !clean {
		props = props.AppendInt(packet.SessionExpiry, math.MaxUint32)
	}
	connect := packet.AppendConnect(nil, &packet.ConnectFields{
		Version: s.remote.version, CleanStart: clean, KeepAlive: uint16(keepAlive / time.Second),
		ClientID: []byte(clientID), Username: []byte(s.User), Password: []byte(s.Password),
	}, props)
	s.remote.input = make(chan *packet.FromServer, readAhead)
	s.readers.Go(func() { s.remote.read(s.open, s.dial, connect, s.in.maxPayload) })
	ack, err := s.await(ctx, &s.remote, packet.Connack)
	if err != nil {
		if s.remote.heard.Load() != nil && ctx.Err() == nil {
			s.greeting = hungUp
		}
		return false, err
	}
	if ack.Reason == packet.UnsupportedVersion {
		s.greeting = unsupported
	}
	if ack.Reason.Failed() {
		return false, fmt.Errorf("the broker refuses the login: %s", cmp.Or(loginRefusals[ack.Reason], "code "+ack.Reason.String()))
	}
	s.greeting = admitted
	if s.dialect.doubts() {
		s.remote.send(packet.AppendEmpty(nil, packet.Disconnect))
		return false, errors.New("the broker may only have been starting when it refused MQTT 5")
	}
	s.out.obey(ack.Properties)
	if seconds, ok := ack.Properties.Int(packet.ServerKeepAlive); ok && seconds > 0 {
		s.pingEvery = min(s.pingEvery, time.Duration(seconds)*time.Second/2)
	}
	if qos, ok := ack.Properties.Int(packet.MaximumQoS); ok && qos == 0 {
		return false, errors.New("the broker takes only QoS 0, so it confirms no message: allow QoS 1 there")
	}
	return ack.SessionPresent, nil
}
