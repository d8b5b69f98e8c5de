package mqtt

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"strconv"
	"time"

	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/mqttheader"
	"petiole/internal/nats/wire"
)

// willAuthor is what a will says about the CONNECT that it came from.
type willAuthor struct {
	user, clientID string
	written        string // the subject before any mapping; empty if it is unknown
}

// checkWill applies mappings and permissions to the will in a CONNECT. It returns nil if the client
// has no will, or a mapping drops it.
func (c *conn) checkWill(w *packet.Will) (*mqttsession.Will, error) {
	if w == nil {
		return nil, nil
	}
	m, err := c.compose(&packet.Packet{
		QoS:        w.QoS,
		Retain:     w.Retain,
		Topic:      w.Topic,
		Payload:    w.Payload,
		Properties: w.Properties,
	})
	if err != nil {
		return nil, err
	}
	written := string(m.Subject)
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
	source := wire.AppendEscaped(nil, []byte(c.id), ' ')
	source = append(source, ' ')
	source = wire.AppendEscaped(source, []byte(written), ' ')
	header := appendText(nil, mqttheader.WillUser, []byte(owner(c.client.Info())))
	header = append(header, wire.WithHeader(nil, m.Header, mqttheader.WillSource, string(source))...)
	c.willWritten = written
	return &mqttsession.Will{
		Subject: string(m.Subject),
		Reply:   string(m.Reply),
		Header:  header,
		Data:    bytes.Clone(m.Data),
		Retain:  w.Retain,
		Delay:   delay,
	}, nil
}

// cutAuthor splits the header of a will into its author and the header block to publish.
func cutAuthor(header []byte) (a willAuthor, block []byte) {
	rest, ok := bytes.CutPrefix(header, []byte(mqttheader.WillUser+": "))
	if !ok {
		return a, header
	}
	user, block, _ := bytes.Cut(rest, []byte("\r\n"))
	source, ok := wire.HeaderValue(block, mqttheader.WillSource)
	if ok {
		block = wire.WithoutHeader(nil, block, mqttheader.WillSource)
	}
	id, written, _ := bytes.Cut(source, []byte(" "))
	return willAuthor{
		user:     string(wire.Unescape(user)),
		clientID: string(wire.Unescape(id)),
		written:  string(wire.Unescape(written)),
	}, block
}

// permitsWill reports whether p, which may be nil, permits a will that a mapping leads from written to subject.
func permitsWill(p *broker.Permissions, written, subject string) bool {
	if p == nil {
		return true
	}
	rest := *p
	rest.Topics = nil
	return rest.MayPublish(subject) && (p.Topics == nil || p.Topics.MayPublish([]byte(written)))
}

// recheckWill discards the will of a closing connection whose login no longer allows it. This also
// covers logins that the configuration does not list, which [logins.allowWill] cannot judge.
func (c *conn) recheckWill(why error) {
	if c.willSubject == "" || c.left.Load() {
		return
	}
	user := c.client.Info().Admission.User
	subject := cmp.Or(c.acc.Remap(c.willWritten, c.willSubject), c.willSubject)
	loginEnded := errors.Is(why, wire.ErrAuthorization) || errors.Is(why, wire.ErrRevoked)
	if loginEnded || (user != nil && !permitsWill(user.Permissions, c.willWritten, subject)) {
		c.ending.DropWill = true
		c.srv.dropped(DropDenied, "account", c.acc.Name(), "mqtt_client", c.id, "subject", subject, "reason", reasonWillDenied)
	}
}

const reasonWillDenied = "the user has lost the right to publish its will"

// PublishWill makes one attempt to publish a will, if its user still has the right. At QoS 1 and 2 it
// returns when the streams have answered, or the time for that has passed.
func (s *Server) PublishWill(ctx context.Context, account string, w *mqttsession.Will) {
	if m := s.willMessage(account, w); m != nil {
		s.sendWill(ctx, account, m, s.broker.Account().Named(account).PublishWill)
	}
}

// publishLateWill implements [mqttsession.Options.PublishLateWill]. It retains the will first, so that no subscriber
// gets one that the retained messages refuse.
func (s *Server) publishLateWill(ctx context.Context, account string, w *mqttsession.Will, through uint64, superseded func() bool) {
	m := s.willMessage(account, w)
	if m == nil {
		return
	}
	acc := s.broker.Account().Named(account)
	guarded := *m
	guarded.Header = wire.WithHeader(nil, m.Header, mqttsession.HeaderReplaces, strconv.FormatUint(through, 10))
	lacks, err := s.awaitWill(ctx, &guarded, acc.RetainWill)
	refusedAsOld := len(lacks) > 0 && lacks[0].Reason == mqttsession.ReasonSuperseded
	if refusedAsOld || superseded() {
		return
	}
	s.reportWill(account, m, lacks, err)
	s.sendWill(ctx, account, m, acc.PublishRetainedWill)
}

// willMessage returns the message of a will by the present mappings. It returns nil if they drop it, or its user has
// lost the right.
func (s *Server) willMessage(account string, w *mqttsession.Will) *wire.Event {
	author, header := cutAuthor(w.Header)
	subject := w.Subject
	if author.written != "" {
		subject = s.broker.Account().Named(account).Remap(author.written, subject)
	}
	if subject == "" {
		return nil
	}
	l := logins{Settings: s.broker.Settings()}
	if !l.allowWill(account, author, subject) {
		s.dropped(DropDenied, "account", account, "subject", subject, "reason", reasonWillDenied)
		return nil
	}
	m := &wire.Event{Subject: []byte(subject), Reply: []byte(w.Reply), Header: header, Data: w.Data}
	if isNodeDeath(m.Subject) {
		m.Data = withTimestamp(m.Data, time.Now())
	}
	return m
}

// willPublisher publishes a will. The confirmation may be nil.
type willPublisher func(*wire.Event, *broker.Confirmation)

func (s *Server) sendWill(ctx context.Context, account string, m *wire.Event, publish willPublisher) {
	if headerQoS(m.Header) == 0 {
		publish(m, nil)
		return
	}
	lacks, err := s.awaitWill(ctx, m, publish)
	s.reportWill(account, m, lacks, err)
}

// awaitWill publishes m with a confirmation, and waits for the streams.
func (s *Server) awaitWill(ctx context.Context, m *wire.Event, publish willPublisher) ([]broker.Lack, error) {
	done := make(chan []broker.Lack, 1)
	publish(m, &broker.Confirmation{
		Done: func(lacks []broker.Lack) { done <- lacks },
	})
	ctx, cancel := context.WithTimeout(ctx, s.opts.Load().Timeout)
	defer cancel()
	select {
	case lacks := <-done:
		return lacks, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// reportWill counts the results of awaitWill.
func (s *Server) reportWill(account string, m *wire.Event, lacks []broker.Lack, err error) {
	promised := headerQoS(m.Header) > 0
	for _, l := range lacks {
		if promised {
			s.lost(DropWill)
		}
		s.dropped(DropWill, "account", account, "subject", string(m.Subject), "stream", l.Stream.Name, "reason", l.Reason)
	}
	if promised && errors.Is(err, context.DeadlineExceeded) { // after a stop the next start publishes a stored will
		s.lost(DropWill)
	}
	if err != nil {
		s.dropped(DropWill, "account", account, "subject", string(m.Subject), "reason", reasonTimeout)
	}
}

// Leave begins the stop of the server. It refuses new clients, closes the connections that have a will,
// and waits until their wills are published or ctx ends. It reports whether there was such a connection.
func (s *Server) Leave(ctx context.Context) bool {
	s.sessions.Store(nil)
	var closing []*conn
	for _, a := range s.accounts.Range {
		for _, c := range a.(*account).holders.Range {
			if c := c.(*conn); c.willSubject != "" {
				closing = append(closing, c)
				go c.client.Shutdown() // it writes to the socket
			}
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
