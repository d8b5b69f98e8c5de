package app

import (
	"context"

	"petiole/internal/health"
	"petiole/internal/jetstream/deliverer"
)

func (n *Node) newDeliverers() *deliverer.Set {
	retained := func() deliverer.RetainedReader { return n.Retained() }
	return deliverer.NewSet(deliverer.Options{Broker: n.Broker, Engine: n.Engine, Now: n.Machine().Now, Retained: retained, Log: n.Log, RecordEvent: func(c health.Condition) {
		n.journal.record(c)
		n.journal.flush()
	}})
}

// stopDeliverers runs while the node still leads its streams, so that their next leaders repeat nothing.
func (n *Node) stopDeliverers() {
	if n.Deliverers == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), linkTimeout)
	defer cancel()
	if err := CloseWithin(ctx, "deliverers", func() error { n.Deliverers.Close(); return nil }); err != nil {
		n.Log.Warn("subscribers without a persistent session may get some messages again", "error", err)
	}
}
