package jetstream

import (
	"bufio"
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/bubble"
)

// In simulated time, only a timer takes time.
func TestCongestedConsumerWakesWhenItsClientHasRead(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const messages, size = 100, 64 << 10
		n := startInProcess(t, t.TempDir())
		_, js := n.connect()
		s := must(js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}}))
		for range messages {
			must(js.Publish(t.Context(), "s", make([]byte, size)))
		}
		conn := must(n.srv.InProcessConn())
		defer conn.Close()
		in := bufio.NewReader(conn)
		must(in.ReadString('\n'))
		must(fmt.Fprint(conn, "CONNECT {\"verbose\":false}\r\nSUB inbox 1\r\n"))
		c := must(s.CreatePushConsumer(t.Context(), jetstream.ConsumerConfig{DeliverSubject: "inbox", AckPolicy: jetstream.AckNonePolicy}))
		synctest.Wait()
		if left := must(c.Info(t.Context())).NumPending; left == 0 {
			t.Fatal("the consumer has not paused for a client that reads nothing")
		}
		began := time.Now()
		must(io.CopyN(io.Discard, in, messages*size))
		if took := time.Since(began); took > 0 {
			t.Errorf("the consumer has slept for %v", took)
		}
	})
}

func TestUnconfirmedAcknowledgementsShareSyncs(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const messages = 50
		n := startInProcess(t, t.TempDir())
		_, js := n.connect()
		s := must(js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}}))
		for range messages {
			must(js.Publish(t.Context(), "s", nil))
		}
		c := must(s.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "C"}))
		before := n.e.journal.Stats().Syncs
		for range messages {
			must(0, must(c.Next()).Ack())
			synctest.Wait()
		}
		time.Sleep(21 * time.Millisecond)
		if syncs := n.e.journal.Stats().Syncs - before; syncs != 1 {
			t.Errorf("%d syncs, want 1", syncs)
		}
		n.crash()
		_, js = startInProcess(t, n.dir).connect()
		if floor := must(js.Consumer(t.Context(), "S", "C")).CachedInfo().AckFloor.Stream; floor != messages {
			t.Errorf("a crash has kept the acknowledgements up to %d, want %d", floor, messages)
		}
	})
}
