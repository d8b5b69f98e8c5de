package app

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"

	"petiole/internal/access/resolver"
	"petiole/internal/ops/monitor"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/link"
	"petiole/sync/session"
)

// This file lets an edge fetch account JWTs from its hub, by requests over the link, and cache
// them. Edge and hub refuse requests on any other topic.

// AnswerEdge handles a request that an edge sends to the hub. The only supported request is the
// lookup of account JWTs.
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

// notifyingOperator is an operator that also notifies the edges when an account changes.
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

// handleAccountUpdates returns the edge's handler for the hub's notices about changed accounts. It
// returns nil if c is nil.
func handleAccountUpdates(c *resolver.Cache) func(context.Context, string, []byte) ([]byte, error) {
	if c == nil {
		return nil
	}
	var one sync.Mutex // the hub would refuse a burst of requests
	return func(ctx context.Context, about string, accounts []byte) ([]byte, error) {
		if about != resolver.Topic {
			return nil, unknownTopic(about)
		}
		if list := strings.Fields(string(accounts)); len(list) > 0 {
			one.Lock()
			defer one.Unlock()
			return nil, c.Refresh(session.Prompt(ctx), list...) // the change may be a revocation
		}
		return nil, errors.New("no account is named")
	}
}

// followHub keeps the account cache c in sync with the edge's hub until stop is called. c may be
// nil.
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
