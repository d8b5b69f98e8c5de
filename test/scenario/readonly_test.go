package scenario_test

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/scenario"
)

// The read-only user of docs/tasks/give-access.md reads its stream, and changes nothing but its consumer.
func TestManualsReadOnlyUser(t *testing.T) {
	manual, err := os.ReadFile("../../docs/tasks/give-access.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(manual), "## Let a program read a stream")
	_, accounts, _ := strings.Cut(section, "```conf")
	accounts, _, _ = strings.Cut(accounts, "```")

	scenario.Run(t, 1, func(s *scenario.Site) {
		ctx := s.T.Context()
		h := s.Hubs(accounts, "hub")[0]
		login := func(user string) jetstream.JetStream {
			js, err := jetstream.New(s.Connect(h, nats.UserInfo(user, "change-me")))
			s.Must("log in as "+user, err)
			return js
		}
		office, reader := login("office"), login("reader")
		sales, err := office.CreateStream(ctx, jetstream.StreamConfig{Name: "SALES", Subjects: []string{"pos.>"}})
		s.Must("create the stream", err)
		_, err = sales.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "reports"})
		s.Must("create the consumer", err)
		for range 3 {
			_, err = office.Publish(ctx, "pos.sale", []byte("sale"))
			s.Must("sell", err)
		}

		reports, err := reader.Consumer(ctx, "SALES", "reports")
		s.Must("find the consumer", err)
		batch, err := reports.Fetch(2)
		s.Must("fetch", err)
		for m := range batch.Messages() {
			s.Must("acknowledge", m.DoubleAck(ctx))
		}
		progress, err := reports.Info(ctx)
		s.Must("look at the consumer", err)
		if progress.AckFloor.Stream != 2 {
			s.T.Errorf("the reader has finished %d sales, want 2", progress.AckFloor.Stream)
		}

		nc := reader.Conn()
		for _, subject := range []string{
			"pos.sale", "$JS.API.STREAM.PURGE.SALES", "$JS.API.STREAM.DELETE.SALES",
			"$JS.API.CONSUMER.CREATE.SALES.other", "$JS.API.CONSUMER.DELETE.SALES.reports",
		} {
			_, err := nc.Request(subject, nil, time.Second)
			if !errors.Is(err, nats.ErrNoResponders) {
				s.T.Errorf("a request on %s: %v, want no responders", subject, err)
			}
		}

		// Within one account, the stream would store these replies.
		replies, err := nc.SubscribeSync("pos.reply")
		s.Must("subscribe", err)
		for _, subject := range []string{"$JS.API.CONSUMER.INFO.SALES.reports", "$JS.API.CONSUMER.MSG.NEXT.SALES.reports"} {
			s.Must("ask "+subject, nc.PublishRequest(subject, replies.Subject, nil))
			_, err = replies.NextMsg(time.Second)
			s.Must("get the reply of "+subject, err)
		}
		ack, err := office.Publish(ctx, "pos.sale", []byte("sale"))
		s.Must("sell", err)
		if ack.Sequence != 4 {
			s.T.Errorf("the fourth sale has the sequence %d", ack.Sequence)
		}
	})
}
