package router_test

import (
	"errors"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/api"
	"petiole/internal/testkit/nodetest"
	"petiole/internal/testkit/transfertest"
)

// backupOf returns the backup of a replicated stream S that it then deletes. The stream has 100
// messages, and its consumer C one pending acknowledgement.
func backupOf(r *rig) *transfertest.Backup {
	js := r.js(0)
	c := must(create(js, "S", 3).CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "C", AckWait: time.Hour}))
	publish(js, "S", 100)
	must(c.Next())
	var b *transfertest.Backup
	for i := range r.Nodes {
		b = must(transfertest.Take(r.Connect(i), "S", nil))
	}
	check(js.DeleteStream(ctx, "S"))
	return b
}

func TestRestore_SurvivesItsNode(t *testing.T) {
	run(t, nodetest.Options{}, func(t *testing.T, r *rig) {
		b := backupOf(r)
		b.Config.Placement = &api.Placement{Preferred: r.Nodes[1].Name}
		info := must(b.Restore(r.Connect(0)))
		equal(t, "leader and followers", []any{info.Cluster.Leader, len(info.Cluster.Replicas)}, []any{r.Nodes[1].Name, 2})
		r.kill(1)
		js := r.js(2)
		publish(js, "S", 1)
		equal(t, "messages", must(js.Stream(ctx, "S")).CachedInfo().State.Msgs, 101)
		c := must(js.Consumer(ctx, "S", "C"))
		equal(t, "pending acknowledgements", c.CachedInfo().NumAckPending, 1)
		equal(t, "next message", seq(must(c.Next())), 2)

		check(js.DeleteStream(ctx, "S"))
		b.Config.Placement = nil
		equal(t, "messages, restored with a node down", must(b.Restore(js.Conn())).State.Msgs, 100)
	})
}

func TestRestore_LosesToAnotherStream(t *testing.T) {
	run(t, nodetest.Options{}, func(t *testing.T, r *rig) {
		b, js := backupOf(r), r.js(0)
		for want, rival := range map[*api.Error]string{api.ErrStreamNameExistRestoreFailed: "S", api.ErrStreamSubjectOverlap: "T"} {
			subject := must(b.Send(js.Conn()))
			expect(t, js, "STREAM.CREATE."+rival, `{"name":"`+rival+`","subjects":["S"],"placement":{"preferred":"`+r.Nodes[1].Name+`"}}`, 0)
			if _, err := transfertest.Finish(js.Conn(), subject); !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
			if _, err := b.Send(js.Conn()); !errors.Is(err, want) {
				t.Errorf("a new request got %v, want %v", err, want)
			}
			check(js.DeleteStream(ctx, rival))
		}
		b.Config.Replicas = 1
		equal(t, "messages", must(b.Restore(js.Conn())).State.Msgs, 100)
		publish(r.js(1), "S", 1)
	})
}
