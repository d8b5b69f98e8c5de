package service

import (
	"bytes"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/clock"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/tenant"
	"petiole/internal/nats/broker"
	"petiole/storage"
	"petiole/storage/memstore"
)

// A single batch of records stores messages, creates a last-per-subject consumer, and deletes one
// of the messages that this consumer would deliver. Leader and follower must agree on the
// consumer's state, regardless of the number of other consumers.
func TestRemovalReachesConsumerOfSameRun(t *testing.T) {
	create := func(name string) []byte {
		cfg := fmt.Appendf(nil, `{"durable_name":%q,"ack_policy":"explicit","deliver_policy":"last_per_subject"}`, name)
		return (&command.ConsumerCreate{Name: name, Created: 1, Config: cfg}).Append(nil)
	}
	publish := func(subject string) []byte { return (&command.Publish{Time: 1, Subject: subject}).AppendTo(nil) }
	remove := func(seq uint64) []byte { return (&command.DeleteMsg{Seq: seq}).AppendTo(nil) }
	for _, others := range []int{0, NotifyEach, NotifyEach + 1} {
		t.Run(fmt.Sprint(others), func(t *testing.T) {
			var run [][]byte
			for i := range others {
				run = append(run, create(fmt.Sprint("other", i)))
			}
			run = append(run, publish("s.a"), publish("s.a"), publish("s.b"), create("C"), publish("s.c"), remove(3), remove(4))

			leader, follower := loggedReplica(t), loggedReplica(t)
			d := deliveryOf(t, leader)
			leader.Lock()
			defer leader.Unlock()
			for _, r := range []*replica.Replica{leader, follower} {
				for _, cmd := range run {
					if res, err := r.ExecuteLocked(cmd); err != nil || res.Refused != nil {
						t.Fatal(err, res.Refused)
					}
				}
			}
			d.settle(leader.Store.State())

			for name, c := range leader.Consumers.All() {
				if !bytes.Equal(c.Machine.Snapshot(), follower.Consumers.Get(name).Machine.Snapshot()) {
					t.Errorf("consumer %s differs between leader and follower", name)
				}
				want := uint64(2)
				if name == "C" {
					want = 1
				}
				if got := d.MachineLocked(name).Info(time.Now()).NumPending; got != want {
					t.Errorf("consumer %s has %d messages pending, want %d", name, got, want)
				}
			}
			if follower.Consumers.Get("C").Machine.NeedsAck(3, "s.b") {
				t.Error("the consumer still needs the deleted message")
			}
		})
	}
}

// loggedReplica returns a replica whose consumers write their state to the log.
func loggedReplica(t *testing.T) *replica.Replica {
	t.Helper()
	return replicaOn(t, memstore.New())
}

func replicaOn(t *testing.T, store storage.Store) *replica.Replica {
	t.Helper()
	cfg := api.StreamConfig{Name: "S", Subjects: []string{"s.*"}, Storage: api.FileStorage, MaxMsgSize: -1}
	env := &replica.Env{Catalog: catalog.New(), CatalogChanged: func() {}, SweepSlice: 1}
	r, err := replica.Open(env, &catalog.Record{Name: "S", UID: make([]byte, 16), Config: cfg}, store, func(int, int64) {})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// deliveryOf attaches a Delivery to r, without starting its delivery goroutine.
func deliveryOf(t *testing.T, r *replica.Replica) *Delivery {
	t.Helper()
	srv, err := broker.New(broker.Options{NoListen: true})
	if err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.DiscardHandler)
	acc := tenant.NewRegistry(srv.Account(), log).Get(broker.GlobalAccount)
	env := &Env{Log: log, Life: lifecycle.New(nil), Clock: clock.New(time.Now, log, func() {})}
	tm := &term{env: env, r: r, acc: acc, order: epochLog{Proposer: env.Order}, pub: acc.NewPublisher(), onTimer: func() {}}
	d := newDelivery(tm, &Expiry{term: tm})
	d.pumping = true
	r.Consumers.Attach(d)
	return d
}
