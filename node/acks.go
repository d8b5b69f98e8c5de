package node

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"petiole/internal/base/health"
)

// AckStore keeps the acknowledgements of a hub's own events for all its nodes.
type AckStore interface {
	Acks() health.Acks
	// Acknowledge returns when the acknowledgements and their entry in the history are durable.
	Acknowledge(ctx context.Context, events health.List) error
}

func (n *Node) sharedAcks() AckStore {
	if n.hooks.SharedAcks == nil {
		return nil
	}
	return n.hooks.SharedAcks()
}

// acks returns the acknowledgements of the node's own events.
func (n *Node) acks() health.Acks {
	if shared := n.sharedAcks(); shared != nil {
		return slices.Concat(n.journal.acks(), shared.Acks())
	}
	return n.journal.acks()
}

// AcceptAcks applies the acknowledgements that an edge's hub has sent. It does not block.
func (n *Node) AcceptAcks(acks health.Acks) { n.journal.acknowledge(acks) }

// AcceptedAcks returns the acknowledgements that only this node has.
func (n *Node) AcceptedAcks() health.Acks { return n.journal.acks() }

// CheckAckCode returns an error unless code is empty, or is that of an event. One that this version does not
// know must be among those present.
func CheckAckCode(code health.Code, present health.List) error {
	switch k := code.Kind(); {
	case code == "", k.Lasts > 0, len(present.Events(code)) > 0:
		return nil
	case code.Known():
		return Exit(ExitUsage, fmt.Errorf("%s cannot be acknowledged, because it ends with its cause. %s", code, k.Remedy))
	}
	return Exit(ExitUsage, fmt.Errorf("no event has the code %.64q: `status` shows the code of each problem", code))
}

// ackCommand runs [admin.AckCommand].
func (n *Node) ackCommand(ctx context.Context, request []byte) (health.List, error) {
	var code health.Code
	if err := json.Unmarshal(request, &code); err != nil {
		return nil, Exit(ExitUsage, fmt.Errorf("invalid request: %w", err))
	}
	own := n.survey(n.mqttTotals()).status.Conditions.Filter(func(c health.Condition) bool { return c.Edge == "" })
	events := own.Events(code).Failing()
	if len(events) == 0 {
		return health.List{}, CheckAckCode(code, own)
	}
	if shared := n.sharedAcks(); shared != nil {
		if err := shared.Acknowledge(ctx, events); err != nil {
			return nil, err
		}
	} else {
		n.journal.acknowledge(events.Acks())
		if _, err := n.journal.save(); err != nil {
			return nil, fmt.Errorf("the acknowledgement holds, but is not saved yet, so a restart would undo it: %w", err)
		}
	}
	for _, c := range events {
		n.Log.Info("an event was acknowledged", "code", c.Code, "count", c.Count)
	}
	return events, nil
}
