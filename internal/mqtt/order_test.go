package mqtt

import (
	"testing"
	"time"

	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/nats/broker"
)

func TestOrderThroughRepeatsAndRestores(t *testing.T) {
	s := streamOrder{resumed: true}
	for i, step := range []struct {
		at      broker.Position
		queued  bool
		passed  uint64 // the queue returns this message first
		ok, due bool
	}{
		{at: broker.Position{Epoch: 1, Seq: 5}, ok: true, due: true},
		{at: broker.Position{Epoch: 1, Seq: 6}, queued: true, ok: true},
		{at: broker.Position{Stream: 1, Epoch: 1, Seq: 1}, ok: true, due: true},
		{at: broker.Position{Epoch: 1, Seq: 5}}, // a new leader repeats the batch
		{at: broker.Position{Epoch: 2, Seq: 7}, ok: true},
		{at: broker.Position{Epoch: 2, Seq: 8}, passed: 6, ok: true, due: true},
		{at: broker.Position{Epoch: 3, Seq: 2}, queued: true, ok: true}, // a restore
		{at: broker.Position{Epoch: 3, Seq: 3}, ok: true},
		{at: broker.Position{Epoch: 3, Seq: 4}, passed: 2, ok: true, due: true},
	} {
		s.pass(&mqttsession.Delivery{Position: mqttsession.Position{Seq: step.passed}}, time.Time{})
		if turn, ok := s.see(step.at, step.queued); ok != step.ok || ok && s.due(turn) != step.due {
			t.Errorf("step %d: ok is %v, and due %v", i, ok, s.due(turn))
		}
	}
}
