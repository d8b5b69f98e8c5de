package jetstream

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/service"
	"petiole/internal/nats/broker"
)

// With many consumers, each has the right pending count, even if one commit both stores messages
// and removes some of them again.
func TestManyConsumersCount(t *testing.T) {
	ctx := testContext(t)
	n := startNode(t, t.TempDir())
	_, js := n.connect()
	s := createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}, MaxMsgs: 90})
	for i := range service.NotifyEach + 5 {
		cfg := jetstream.ConsumerConfig{Durable: fmt.Sprint("C", i), FilterSubject: []string{"", "s.0", "s.*", "s.9"}[i%4]}
		if i == 4 {
			cfg.DeliverPolicy, cfg.OptStartSeq = jetstream.DeliverByStartSequencePolicy, 190
		}
		must(s.CreateConsumer(ctx, cfg))
	}
	for i := range 200 {
		must(js.PublishAsync(fmt.Sprint("s.", i%3), nil))
	}
	<-js.PublishAsyncComplete()
	for i := range service.NotifyEach + 5 {
		want := []uint64{90, 30, 90, 0}[i%4]
		if i == 4 {
			want = 11
		}
		if info := must(must(s.Consumer(ctx, fmt.Sprint("C", i))).Info(ctx)); info.NumPending != want {
			t.Errorf("consumer %d has %d messages to come, want %d", i, info.NumPending, want)
		}
	}
}

// BenchmarkManyConsumers publishes to a stream with 10,000 consumers, and reports the
// longest time that a publish to another stream takes meanwhile.
func BenchmarkManyConsumers(b *testing.B) {
	srv, err := broker.New(broker.Options{Host: "127.0.0.1", Port: -1})
	if err != nil {
		b.Fatal(err)
	}
	e, err := Open(Options{Account: srv.Account(), Dir: b.TempDir()})
	if err != nil {
		b.Fatal(err)
	}
	s := must(e.EnsureStream(api.StreamConfig{Name: "S", Subjects: []string{"s.*"}}))
	other := must(e.EnsureStream(api.StreamConfig{Name: "OTHER", Subjects: []string{"o"}}))
	s.replica.Lock()
	for i := range 10_000 {
		name := fmt.Sprint("C", i)
		must(s.replica.ExecuteLocked(consumerCreate(b, name, &api.ConsumerConfig{Name: name, Durable: name, FilterSubject: "s.*", AckPolicy: api.AckExplicit})))
	}
	s.replica.Unlock()
	longest := time.Duration(0)
	for b.Loop() {
		for i := range 5000 {
			s.serving().Intake.Publish(fmt.Append(nil, "s.", i%10), nil, nil, nil)
		}
		e.Kick()
		for last := s.State().Last; last%5000 != 0 || last == 0; last = s.State().Last {
			began := time.Now()
			must(other.propose(publishRecord("o")))
			longest = max(longest, time.Since(began))
		}
	}
	b.ReportMetric(float64(longest.Microseconds())/1000, "ms-longest-publish")
	if err := e.close(false); err != nil {
		b.Fatal(err)
	}
}
