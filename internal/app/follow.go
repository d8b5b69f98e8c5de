package app

import (
	"context"
	"errors"
	"log/slog"
	"strings"

	"petiole/internal/monitor"
	"petiole/internal/resolver"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/link"
)

// Accounts that the hub has and edges keep. Both ends refuse to speak of anything else.

// AnswerEdge answers what an edge asks the hub beside exports.
func (n *Node) AnswerEdge(ctx context.Context, _ *auth.Identity, about string, question []byte) ([]byte, error) {
	if n.operator == nil {
		return nil, unknownTopic(about)
	}
	return answerEdge(ctx, n.operator.resolver, about, question, n.Log)
}

func answerEdge(ctx context.Context, from resolver.Resolver, about string, question []byte, log *slog.Logger) ([]byte, error) {
	if about != resolver.Topic {
		return nil, unknownTopic(about)
	}
	return resolver.Answer(ctx, from, question, log), nil
}

// notifyingOperator is an operator whose changes the edges hear of.
type notifyingOperator struct {
	monitor.Operator
	n *Node
}

// Update implements [monitor.Operator].
func (t notifyingOperator) Update(account string) error {
	if hub, ok := t.n.currentLink().(interface {
		Notify(topic string, data []byte)
	}); ok {
		defer hub.Notify(resolver.Topic, []byte(account))
	}
	return t.Operator.Update(account)
}

// handleAccountUpdates returns what an edge does when its hub tells it which accounts have changed; c may be
// nil.
func handleAccountUpdates(c *resolver.Cache) func(context.Context, string, []byte) ([]byte, error) {
	if c == nil {
		return nil
	}
	return func(ctx context.Context, about string, accounts []byte) ([]byte, error) {
		if about != resolver.Topic {
			return nil, unknownTopic(about)
		}
		if list := strings.Fields(string(accounts)); len(list) > 0 {
			return nil, c.Refresh(ctx, list...)
		}
		return nil, errors.New("no account is named")
	}
}

// followHub has c, which may be nil, keep to what the edge's hub says, until stop is called.
func followHub(c *resolver.Cache, e *link.Edge) (stop func()) {
	if c == nil {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		c.Follow(ctx, func(ctx context.Context, question []byte) ([]byte, error) {
			return e.Request(ctx, resolver.Topic, question)
		}, e.Welcomed)
	}()
	return func() {
		cancel()
		<-done
	}
}

func unknownTopic(about string) error {
	return &frame.Error{Code: frame.CodeDenied, Text: "nothing is known here about " + about}
}
