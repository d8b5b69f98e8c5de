package node

import (
	"context"

	"petiole/internal/nats/access/resolver"
	"petiole/node/ops/monitor"
	"petiole/sync/auth"
	"petiole/sync/frame"
)

// This file lets edges fetch account JWTs from this node, by requests over the link. Both ends
// refuse requests on any other topic.

// AnswerEdge handles a request that an edge sends to the hub. The only supported request is the
// lookup of account JWTs.
func (n *Node) AnswerEdge(ctx context.Context, _ *auth.Identity, about string, question []byte) ([]byte, error) {
	if n.operator == nil || about != resolver.Topic {
		return nil, UnknownTopic(about)
	}
	return resolver.Answer(ctx, n.operator.resolver, question, n.Log), nil
}

// notifyingOperator is an operator that also notifies the edges when an account changes.
type notifyingOperator struct {
	monitor.Operator
	n *Node
}

// Update implements [monitor.Operator].
func (t notifyingOperator) Update(account string) error {
	if edges := t.n.Edges(); edges != nil {
		defer edges.Notify(resolver.Topic, []byte(account))
	}
	return t.Operator.Update(account)
}

// UnknownTopic refuses a request over the link.
func UnknownTopic(about string) error {
	return &frame.Error{Code: frame.CodeDenied, Text: "nothing is known here about " + about}
}
