package jetstream

import (
	"fmt"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/testwait"
)

// TestOwnMessagesAreNoRequests makes the server publish to its own API and acknowledgement
// subjects, in every way that a client can cause. Subscribers receive these messages, but the
// server does not serve them: the client that caused them may lack the permission.
func TestOwnMessagesAreNoRequests(t *testing.T) {
	const remove, purge = "$JS.API.STREAM.DELETE.V", "$JS.API.STREAM.PURGE.V" // the test also uses a purge request, because unlike the delete request it accepts a body
	for _, c := range []struct {
		name, to string
		cause    func(nc *nats.Conn, js jetstream.JetStream) error
	}{
		{"delivered", remove, func(nc *nats.Conn, js jetstream.JetStream) error {
			if _, err := js.Publish(t.Context(), "s", nil); err != nil {
				return err
			}
			_, err := nc.Request("$JS.API.CONSUMER.DURABLE.CREATE.S.P",
				[]byte(`{"stream_name":"S","config":{"durable_name":"P","ack_policy":"none","deliver_subject":"`+remove+`"}}`), testwait.Patience)
			return err
		}},
		{"republished", remove, func(_ *nats.Conn, js jetstream.JetStream) error {
			_, err := js.CreateStream(t.Context(), jetstream.StreamConfig{
				Name: "R", Subjects: []string{"V"}, RePublish: &jetstream.RePublish{Source: ">", Destination: "$JS.API.STREAM.DELETE.>"},
			})
			if err != nil {
				return err
			}
			_, err = js.Publish(t.Context(), "V", nil)
			return err
		}},
		{"answered", purge, func(nc *nats.Conn, _ jetstream.JetStream) error {
			return nc.PublishRequest("$JS.API.INFO", purge, nil)
		}},
		{"answered later", purge, func(nc *nats.Conn, _ jetstream.JetStream) error {
			return nc.PublishRequest("$JS.API.STREAM.PURGE.S", purge, nil)
		}},
		{"acknowledged", purge, func(nc *nats.Conn, _ jetstream.JetStream) error {
			return nc.PublishRequest("s", purge, nil)
		}},
		{"republished acknowledgement", "$JS.ACK.V.C.1.1.1.0.0", func(_ *nats.Conn, js jetstream.JetStream) error {
			_, err := js.CreateStream(t.Context(), jetstream.StreamConfig{
				Name: "R", Subjects: []string{"r"}, RePublish: &jetstream.RePublish{Source: "r", Destination: "$JS.ACK.V.C.1.1.1.0.0"},
			})
			if err != nil {
				return err
			}
			_, err = js.Publish(t.Context(), "r", []byte("+TERM"))
			return err
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			n := startNode(t, dir)
			nc, js := n.connect()
			createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
			v := createStream(t, js, jetstream.StreamConfig{Name: "V", Subjects: []string{"v"}})
			publishN(t, js, "v", 1)
			pull, err := v.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "C", AckPolicy: jetstream.AckExplicitPolicy})
			if err != nil {
				t.Fatal(err)
			}
			if _, err := pull.Next(); err != nil {
				t.Fatal(err)
			}
			sub, err := nc.SubscribeSync(c.to)
			if err != nil {
				t.Fatal(err)
			}
			if err := c.cause(nc, js); err != nil {
				t.Fatal(err)
			}
			if _, err := sub.NextMsg(testwait.Patience); err != nil {
				t.Fatalf("clients do not hear it: %v", err)
			}
			check := func(when string) {
				t.Helper()
				quiet := make(chan struct{}) // wait until this queue is empty: if the server wrongly handled its own publishes as requests, it would do so there
				n.e.async.Add(0, func() { close(quiet) })
				<-quiet
				info, err := pull.Info(t.Context())
				if err != nil {
					t.Fatalf("%s: %v", when, err)
				}
				if got := fmt.Sprint(info.NumAckPending, " ", info.AckFloor.Stream); got != "1 0" {
					t.Fatalf("%s: pending and acknowledged: %s, want 1 0", when, got)
				}
			}
			check("at once")
			n.crash()
			n = startNode(t, dir)
			_, js = n.connect()
			if pull, err = js.Consumer(t.Context(), "V", "C"); err != nil {
				t.Fatal(err)
			}
			check("after a restart")
		})
	}
}
