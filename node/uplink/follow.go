package uplink

import (
	"context"
	"errors"
	"strings"
	"sync"

	"petiole/internal/nats/access/resolver"
	"petiole/node"
	"petiole/sync/link"
	"petiole/sync/session"
)

// handleAccountUpdates returns the edge's handler for the hub's notices about changed accounts. It
// returns nil if c is nil.
func handleAccountUpdates(c *resolver.Cache) func(context.Context, string, []byte) ([]byte, error) {
	if c == nil {
		return nil
	}
	var one sync.Mutex // the hub would refuse a burst of requests
	return func(ctx context.Context, about string, accounts []byte) ([]byte, error) {
		if about != resolver.Topic {
			return nil, node.UnknownTopic(about)
		}
		if list := strings.Fields(string(accounts)); len(list) > 0 {
			one.Lock()
			defer one.Unlock()
			return nil, c.Refresh(session.Prompt(ctx), list...) // the change may be a revocation
		}
		return nil, errors.New("no account is named")
	}
}

// handleRefusal returns [link.EdgeOptions.Refused]. It returns nil if c is nil.
func handleRefusal(c *resolver.Cache) func(text string) {
	if c == nil {
		return nil
	}
	return c.Refused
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
