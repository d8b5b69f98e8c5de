package jetstream

import (
	"errors"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/testwait"
)

// An acknowledgement for another JetStream domain must not acknowledge the local message that has
// the same stream, consumer and sequences. The test fails with the mutant "foreignack", which
// introduces that bug.
func TestForeignAcknowledgement(t *testing.T) {
	nc, js := startNode(t, t.TempDir()).connect()
	s := createStream(t, js, jetstream.StreamConfig{Name: "W", Subjects: []string{"w"}, Retention: jetstream.WorkQueuePolicy})
	publishN(t, js, "w", 1)
	c, err := s.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "C"})
	if err != nil {
		t.Fatal(err)
	}
	m, err := c.Next()
	if err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		domain string
		err    error
		left   uint64
	}{{"OTHER", nats.ErrNoResponders, 1}, {"_", nil, 0}} {
		_, err := nc.Request(strings.Replace(m.Reply(), "ACK.", "ACK."+step.domain+".hash.", 1), nil, testwait.Patience)
		if !errors.Is(err, step.err) {
			t.Fatalf("domain %s: %v, want %v", step.domain, err, step.err)
		}
		if info, err := s.Info(t.Context()); err != nil || info.State.Msgs != step.left {
			t.Fatalf("domain %s: %+v, %v, want %d messages", step.domain, info, err, step.left)
		}
	}
}
