package replica

import (
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage/memstore"
)

// execute applies a command directly, without writing it to the log.
func execute(t *testing.T, r *Replica, cmd []byte) {
	t.Helper()
	r.Lock()
	defer r.Unlock()
	if res, err := r.ExecuteLocked(cmd); err != nil || res.Refused != nil {
		t.Fatal(err, res.Refused)
	}
}

var (
	createLogged   = (&command.ConsumerCreate{Name: "C", Created: 1, Config: []byte(`{"ack_policy":"explicit"}`)}).Append(nil)
	createUnlogged = (&command.ConsumerCreate{Name: "C", Created: 2, Config: []byte(`{"ack_policy":"explicit","mem_storage":true}`)}).Append(nil)
	deleteConsumer = (&command.ConsumerDelete{Name: "C"}).Append(nil)
)

// The replica remembers a deleted consumer's name until the next checkpoint, but only if the
// consumer's state was saved. A memory stream or a read-only stream never checkpoints, so it would
// otherwise keep the name of every short-lived consumer, such as a key-value watcher's.
func TestUnloggedConsumerLeavesNothing(t *testing.T) {
	r := open(t, api.LimitsPolicy, memstore.New())
	for want := range 2 {
		execute(t, r, createUnlogged)
		execute(t, r, deleteConsumer)
		if kvs, _ := r.Consumers.changes(nil); len(kvs) != want {
			t.Errorf("%d deletions wait for a checkpoint, want %d", len(kvs), want)
		}
		apply(t, r, createLogged)
		apply(t, r, deleteConsumer)
	}
}

// A consumer delivers until its deletion is applied, so its last records follow the deletion in the
// log. Before they are applied, a client may create an in-memory consumer of the same name, which
// they must not affect.
func TestLateRecordsOfDeletedConsumer(t *testing.T) {
	r := open(t, api.WorkQueuePolicy, memstore.New())
	apply(t, r, publish("q.a"))
	apply(t, r, createLogged)
	apply(t, r, deleteConsumer)
	execute(t, r, createUnlogged)
	apply(t, r, (&command.ConsumerDelivered{Name: "C", Rev: 1, DSeq: 1, Time: 1, Ranges: []command.Range{{First: 1, Count: 1, Attempt: 1}}}).Append(nil))
	apply(t, r, (&command.ConsumerEvent{Kind: command.KindConsumerAck, Name: "C", Rev: 2, Seq: 1, DSeq: 1, Time: 1}).Append(nil))
	if got := r.Consumers.Get("C").Machine.Info(time.Unix(1, 0)).Delivered.Stream; got != 0 {
		t.Errorf("the successor skips the messages through %d", got)
	}
	if !r.Store.Has(1) {
		t.Error("the message is removed, but a replay would keep it")
	}
}
