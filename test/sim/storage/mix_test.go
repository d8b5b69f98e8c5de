package storage

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/origin"
	"petiole/internal/nats/broker"
)

// This file adds a workload that the model does not cover, but that a second node (the twin) must
// still reproduce from the log records. It uses a stream whose retention policy changes and that is
// sometimes a mirror or has a source, with consumers of all kinds that are updated while they
// deliver. The responses are not checked.

// mixed is the name of the stream whose workload the model does not cover.
const mixed = "MIX"

var mixedConsumers = []string{"M1", "M2", "M3", "M4"}

// mixer is the client of the stream named by mixed.
type mixer struct {
	inbox   *broker.Subscription
	pushed  map[string]*broker.Subscription // subscriptions for push consumers, by deliver subject
	replies []string                        // reply subjects of unacknowledged deliveries
}

// mix runs a few random operations on the stream named by mixed.
func (s *sim) mix() {
	x, rng := &s.journal.mixer, s.journal.rng
	if x.inbox == nil || x.inbox != s.inboxes[mixed] {
		*x = mixer{pushed: map[string]*broker.Subscription{}}
		x.inbox = s.listenMixed("_SIM.X.*")
		s.inboxes[mixed] = x.inbox
	}
	for range rng.IntN(6) {
		if s.over() {
			return
		}
		name := mixedConsumers[rng.IntN(len(mixedConsumers))]
		switch rng.IntN(24) {
		case 0:
			s.mixRequest("STREAM.CREATE."+mixed, s.mixedStream())
		case 1:
			s.mixRequest("STREAM.UPDATE."+mixed, s.mixedStream())
		case 2, 3, 4:
			cfg := s.mixedConsumer(name)
			s.mixRequest("CONSUMER.CREATE."+mixed+"."+name, &api.CreateConsumerRequest{Stream: mixed, Config: cfg})
		case 5:
			if rng.IntN(3) == 0 {
				s.mixRequest("CONSUMER.DELETE."+mixed+"."+name, nil)
			}
		case 6:
			s.mixRequest("CONSUMER.RESET."+mixed+"."+name, &api.ConsumerResetRequest{Seq: rng.Uint64N(30)})
		case 7:
			s.mixRequest("STREAM.PURGE."+mixed, &api.StreamPurgeRequest{Keep: rng.Uint64N(10), Subject: []string{"", "mix.a"}[rng.IntN(2)]})
		case 8:
			to := []string{"_SIM.X.p1", "_SIM.X.p2"}[rng.IntN(2)]
			if sub := x.pushed[to]; sub != nil {
				sub.Close()
				delete(x.pushed, to)
			} else {
				x.pushed[to] = s.listenMixed(to)
			}
		case 9, 10, 11, 12:
			s.mixRequest("CONSUMER.MSG.NEXT."+mixed+"."+name, &api.NextRequest{Batch: 1 + rng.IntN(10), NoWait: rng.IntN(2) == 0, Expires: time.Minute})
		case 13, 14, 15, 16, 17:
			s.mixAck()
		case 18:
			s.pass(time.Duration(rng.Int64N(int64(time.Second) << rng.IntN(14))))
		case 19, 20:
			s.mixOrigin()
		default:
			subject := "mix." + string(rune('a'+rng.IntN(4)))
			var header []byte
			if rng.IntN(8) == 0 {
				header = []byte("NATS/1.0\r\nNats-TTL: " + []string{"never", "30s"}[rng.IntN(2)] + "\r\n\r\n")
			}
			s.logf("mix: publish %s %q", subject, header)
			s.send(subject, "", header, fmt.Appendf(nil, "content %d", rng.Uint64()))
		}
	}
}

func (s *sim) listenMixed(subject string) *broker.Subscription {
	x := &s.journal.mixer
	sub, err := s.srv.Account().Handle(subject, func(m *broker.Msg) {
		if strings.HasPrefix(string(m.Reply), "$JS.ACK.") {
			s.mu.Lock()
			defer s.mu.Unlock()
			x.replies = append(x.replies, string(m.Reply))
		}
	})
	if err != nil {
		s.fail("%v", err)
	}
	return sub
}

func (s *sim) mixRequest(subject string, body any) {
	b := []byte{}
	if body != nil {
		b, _ = json.Marshal(body)
	}
	s.logf("mix: %s %s", subject, b)
	s.send("$JS.API."+subject, "_SIM.X.r", nil, b)
	if s.journal.rng.IntN(2) == 0 {
		s.settle()
	}
}

// mixAck sends a random kind of acknowledgement for a delivered message.
func (s *sim) mixAck() {
	to := s.journal.mixer.reply(s)
	if to == "" {
		return
	}
	say := []string{"+ACK", "+ACK", "+ACK", "-NAK", `-NAK {"delay": 300000000000}`, "+WPI", "+TERM"}[s.journal.rng.IntN(7)]
	s.logf("mix: %s to %s", say, to)
	s.send(to, "", nil, []byte(say))
}

// reply returns the reply subject of a delivered message, or "" if there is none.
func (x *mixer) reply(s *sim) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(x.replies) == 0 {
		return ""
	}
	i := s.journal.rng.IntN(len(x.replies))
	to := x.replies[i]
	if s.journal.rng.IntN(4) > 0 { // usually drop the reply subject from the list; otherwise it stays and may be acknowledged again
		x.replies = slices.Delete(x.replies, i, i+1)
	}
	return to
}

func (s *sim) mixedStream() *api.StreamConfig {
	rng := s.journal.rng
	cfg := &api.StreamConfig{
		Name: mixed, Subjects: []string{"mix.*"}, Replicas: 1, MaxBytes: -1, MaxConsumers: -1, MaxMsgSize: -1,
		Retention:  []api.RetentionPolicy{api.LimitsPolicy, api.InterestPolicy}[rng.IntN(2)],
		Discard:    []api.DiscardPolicy{api.DiscardOld, api.DiscardNew}[rng.IntN(2)],
		MaxMsgs:    []int64{-1, 5, 20}[rng.IntN(3)],
		MaxMsgsPer: []int64{-1, 1, 4}[rng.IntN(3)],
		MaxAge:     []time.Duration{0, time.Minute, time.Hour}[rng.IntN(3)],
		Duplicates: time.Second, AllowMsgTTL: true, AllowRollup: true,
	}
	switch far := (&api.StreamSource{Name: "FAR"}); rng.IntN(6) {
	case 0:
		cfg.Mirror, cfg.Subjects = far, nil // a later update turns the mirror into an ordinary stream
	case 1, 2, 3:
		cfg.Sources = []*api.StreamSource{far}
	}
	return cfg
}

// farOrigin is a fake stream that the stream MIX mirrors or sources. In the batches sent on the
// channel, a message's Seq is not absolute: it is the distance from the previous message's
// sequence.
type farOrigin chan []command.CopyMsg

type farFeed struct {
	batches farOrigin
	through uint64
}

func (o farOrigin) Open(_ context.Context, req *origin.Request) (origin.Feed, error) {
	return &farFeed{o, req.Position.Through}, nil
}

func (farOrigin) Release(context.Context, *origin.Request) {}
func (*farFeed) Confirm(command.CopyPosition)              {}
func (*farFeed) Close()                                    {}

func (f *farFeed) Next(ctx context.Context) (*origin.Batch, error) {
	select {
	case msgs := <-f.batches:
		for i := range msgs {
			f.through += msgs[i].Seq
			msgs[i].Seq = f.through
		}
		return &origin.Batch{To: command.CopyPosition{Through: f.through}, Msgs: msgs}, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// mixOrigin offers the stream MIX a batch of messages to copy from its origin.
func (s *sim) mixOrigin() {
	rng := s.journal.rng
	msgs := make([]command.CopyMsg, 1+rng.IntN(5))
	for i := range msgs {
		header := []string{"Nats-TTL: 30s", "Nats-Msg-Id: a", "Nats-Msg-Id: b", "Nats-Rollup: sub", "A: b", "A: b"}[rng.IntN(6)]
		msgs[i] = command.CopyMsg{
			Seq: 1 + rng.Uint64N(3), Time: time.Now().Add(-time.Hour).UnixNano(), Subject: "mix." + string(rune('a'+rng.IntN(4))),
			Header: []byte("NATS/1.0\r\n" + header + "\r\n\r\n"), Data: fmt.Appendf(nil, "content %d", rng.Uint64()),
		}
	}
	s.logf("mix: the origin has %d messages", len(msgs))
	select {
	case s.far <- msgs:
	default: // drop the batch: the stream has no mirror or source at the moment, or is full
	}
}

func (s *sim) mixedConsumer(name string) api.ConsumerConfig {
	rng := s.journal.rng
	cfg := api.ConsumerConfig{
		Durable: name, Name: name,
		AckPolicy:     []api.AckPolicy{api.AckExplicit, api.AckExplicit, api.AckAll, api.AckNone}[rng.IntN(4)],
		AckWait:       []time.Duration{10 * time.Minute, time.Hour}[rng.IntN(2)],
		MaxDeliver:    []int{-1, 1, 3}[rng.IntN(3)],
		MemoryStorage: name == "M4",
	}
	if name == "M1" || name == "M2" { // the name determines the ack policy, because an update cannot change that setting
		cfg.AckPolicy = api.AckExplicit
	}
	if rng.IntN(2) == 0 {
		cfg.FilterSubjects = [][]string{{"mix.a"}, {"mix.a", "mix.b"}, {"mix.*"}}[rng.IntN(3)]
	}
	if name == "M2" || name == "M3" {
		cfg.DeliverSubject = []string{"_SIM.X.p1", "_SIM.X.p2"}[rng.IntN(2)]
	}
	return cfg
}
