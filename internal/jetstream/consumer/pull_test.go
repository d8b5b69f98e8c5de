package consumer

import (
	"testing"
	"time"

	"petiole/internal/jetstream/api"
)

// If a client is congested for a moment, its pull request regains its place in the priority order
// afterwards.
func TestPriorityAfterCongestion(t *testing.T) {
	cfg := explicit
	cfg.PriorityPolicy, cfg.PriorityGroups = api.PriorityPrioritized, []string{"g"}
	r := newRig(t).start(cfg)
	r.next("low", `{"batch":10,"group":"g","priority":5}`)
	r.next("mid", `{"batch":10,"group":"g","priority":3}`)
	r.next("high", `{"batch":10,"group":"g","priority":1}`)
	r.publish("a")
	r.want("high:1")
	r.sink.busy["high"] = true
	r.publish("b", "c")
	r.want("mid:2 mid:3")
	r.sink.busy["mid"] = true
	r.publish("d")
	r.want("low:4")
	r.sink.busy["high"] = false
	r.pass(20 * time.Millisecond)
	r.publish("e", "f")
	r.want("high:5 high:6")
}

// A paused consumer ends a no_wait request immediately, unless the request has an expiry.
func TestNoWaitWhilePaused(t *testing.T) {
	cfg := explicit
	until := epoch.Add(time.Hour)
	cfg.PauseUntil = &until
	r := newRig(t, "a").start(cfg)
	r.next("in", `{"batch":1,"no_wait":true}`)
	r.wantSaid("in: NATS/1.0 404 No Messages||")
	r.next("in", `{"batch":1,"no_wait":true,"expires":1000000000}`)
	r.wantSaid("")
	r.pass(1001 * time.Millisecond)
	r.wantSaid("in: NATS/1.0 408 Request Timeout|Nats-Pending-Messages: 1|Nats-Pending-Bytes: 0||")
	r.want("")
	// If earlier requests already want more messages than are available, a no_wait request is
	// refused.
	r.next("other", `{"batch":2,"expires":60000000000}`)
	r.next("in", `{"batch":1,"no_wait":true}`)
	r.wantSaid("in: NATS/1.0 408 Requests Pending||")
}

// A no_wait request gets some of its messages, and max_ack_pending then blocks the rest. The
// request ends when its first heartbeat is due.
func TestNoWaitHeldUp(t *testing.T) {
	cfg := explicit
	cfg.MaxAckPending = 2
	r := newRig(t, "a", "b", "c").start(cfg)
	r.next("in", `{"batch":3,"no_wait":true,"expires":3000000000,"idle_heartbeat":700000000}`)
	r.want("in:1 in:2")
	r.pass(699 * time.Millisecond)
	r.wantSaid("")
	r.pass(2 * time.Millisecond)
	r.wantSaid("in: NATS/1.0 404 No Messages||")
	r.next("in", `{"batch":3,"no_wait":true,"expires":3000000000,"idle_heartbeat":1400000000}`)
	r.pass(1500 * time.Millisecond)
	r.wantSaid("in: NATS/1.0 100 Idle Heartbeat|Nats-Last-Consumer: 2|Nats-Last-Stream: 2||")
}

// Unpin works for any of a consumer's groups, regardless of its priority policy.
func TestUnpinOthers(t *testing.T) {
	for policy, want := range map[api.PriorityPolicy]*api.Error{
		api.PriorityNone: api.ErrConsumerInvalidPriorityGroup, api.PriorityOverflow: nil, api.PriorityPinnedClient: nil,
	} {
		cfg := explicit
		if cfg.PriorityPolicy = policy; policy != api.PriorityNone {
			cfg.PriorityGroups = []string{"g"}
		}
		if err := newRig(t).start(cfg).m.Unpin(epoch, "g"); err != want {
			t.Errorf("policy %v: %v", policy, err)
		}
	}
}
