package jetstream

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/jetstream/api"
	"petiole/internal/testkit/bubble"
)

// Replicas keep version 2 of the replay rules while an older node may apply their entries. Then
// they switch together, and keep the new rules after a restart and a snapshot.
func TestReplicatedRulesRise(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTrio(t, api.StreamConfig{AllowRollup: true})
		g.mixed.Store(true)
		a, b, c := g.found()
		rollUp := func(leader *peer) {
			must(leader.js.Publish(testContext(t), "s.a", nil))
			// Only version 2 takes the subject of a republished rollup as a pattern.
			must(leader.js.PublishMsg(testContext(t), &nats.Msg{Subject: "s.*", Header: nats.Header{"Nats-Rollup": {"sub"}, "Nats-Stream": {"OTHER"}}}))
		}
		rollUp(a)
		g.expectEqual(1)

		g.mu.Lock()
		g.mixed.Store(false)
		g.mu.Unlock()
		time.Sleep(time.Minute)
		rollUp(a)
		b.restart(false) // this restart replays entries that were applied under both versions of the replay rules
		g.expectEqual(2)

		b.restart(true)
		c.join()
		rollUp(a)
		g.expectEqual(3)
	})
}
