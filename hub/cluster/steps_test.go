package cluster_test

import (
	"context"
	"log/slog"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"petiole/internal/testkit/nodetest"
)

// tripwire is a log handler that simulates a crash: it ends a worker goroutine of the reconciler
// whenever that worker logs a step.
type tripwire struct {
	slog.Handler
	trip func(step string)
}

func (tripwire) Enabled(context.Context, slog.Level) bool { return true }

func (w tripwire) Handle(ctx context.Context, rec slog.Record) error {
	err := w.Handler.Handle(ctx, rec)
	for a := range rec.Attrs {
		// Do not interrupt these two steps. They persist nothing, so a node that restarted after
		// each of them would never make progress.
		if step := a.Value.String(); a.Key == "step" && step != "refresh" && step != "start" {
			w.trip(step)
			runtime.Goexit()
		}
	}
	return err
}

func TestRestartAfterEveryStep(t *testing.T) {
	long(t)
	var tripped, seen sync.Map
	run(t, 3, func(i int, c *nodetest.Config) {
		c.Node.Cluster.Log = slog.New(tripwire{c.Node.Log.Handler(), func(step string) {
			seen.Store(step, true)
			tripped.Store(i, true)
		}})
	}, func(r *rig) {
		restart := func() (some bool) {
			for _, i := range r.up() {
				if _, ok := tripped.LoadAndDelete(i); ok {
					r.Restart(i)
					some = true
				}
			}
			return some
		}
		finish := func(done func() bool) {
			r.t.Helper()
			r.Await("the change is complete", func() bool {
				time.Sleep(200 * time.Millisecond)
				return !restart() && done() && !slices.ContainsFunc(r.up(), func(i int) bool { return r.node(i).Health() != nil })
			})
		}
		has := func(name string, replicas int, messages uint64) {
			r.t.Helper()
			finish(func() bool { return r.check(name, replicas, messages) == nil })
		}
		// The following requests time out, but the cluster must complete them anyway.
		r.tryCreate("A", 1, on("n1"))
		has("A", 1, 0)
		r.publish("A", 1)
		r.update("A", 2, on("n2"))
		has("A", 2, 1)

		r.lose(2, "cluster/log")
		r.Restart(2)
		r.troubled(0, "stream A has no leader")
		r.node(1).Recover(r.ctx, global, "A")
		has("A", 2, 1)

		r.tryCreate("B", 3)
		has("B", 3, 0)
		r.first().DeleteStream(r.ctx, global, "A")
		finish(func() bool { return len(r.holders("A")) == 0 })
		r.lose(2, "cluster/log")
		r.Restart(2)
		has("B", 3, 0)
	})
	for _, step := range []string{"create local", "settle", "replicate", "found log", "join log", "create machine", "configure", "steer", "recover log", "bury", "replace"} {
		if _, ok := seen.Load(step); !ok {
			t.Errorf("no restart followed %q", step)
		}
	}
}
