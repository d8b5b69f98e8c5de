package hub

import (
	"context"
	"sync"

	"petiole/hub/cluster/routes"
	"petiole/hub/host/member"
)

// A command about sinks asks its own cluster and each other one. There, one node asks all nodes.

// serveSinks answers such a question of other nodes and clusters. It must run before the mesh and the gateway start.
func serveSinks[Q, A any](member *member.Node, service string, forNode, forCluster func(context.Context, Q) (A, error)) {
	routes.ServeJSON(member.Mesh, service, forNode)
	if member.Gateway != nil {
		routes.ServeJSON(member.Gateway, service, forCluster)
	}
}

// infallible adapts an answer that has its problems in it.
func infallible[Q, A any](answer func(context.Context, Q) A) func(context.Context, Q) (A, error) {
	return func(ctx context.Context, q Q) (A, error) { return answer(ctx, q), nil }
}

// askAll asks all sources at once, and returns their answers in order.
func askAll[S, A any](sources []S, ask func(S) A) []A {
	answers := make([]A, len(sources))
	var asking sync.WaitGroup
	for i, source := range sources {
		asking.Go(func() { answers[i] = ask(source) })
	}
	asking.Wait()
	return answers
}
