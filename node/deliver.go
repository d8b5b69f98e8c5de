package node

import (
	"context"

	"petiole/internal/base/health"
	"petiole/node/deliver"
	"petiole/node/orders"
)

func (n *Node) newDeliverers() *deliver.Set {
	retained := func() deliver.RetainedReader { return n.Retained() }
	return deliver.NewSet(deliver.Options{Broker: n.Broker, Engine: n.Engine, Now: n.Machine().Now, Retained: retained, Log: n.Log, RecordEvent: func(c health.Condition) {
		n.journal.record(c)
		n.journal.flush()
	}})
}

func (n *Node) newDispatchers() *orders.Set {
	clients := func() orders.Clients {
		if n.mqtt == nil {
			return nil
		}
		return n.mqtt.server
	}
	return orders.NewSet(orders.Options{Engine: n.Engine, Clients: clients, Now: n.Machine().Now, Log: n.Log})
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
