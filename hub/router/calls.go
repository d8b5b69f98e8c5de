package router

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
)

// The services that routers offer each other. Requests and responses are JSON.
const (
	serviceLed      = "router.led"      // describes streams that the node leads
	serviceDescribe = "router.describe" // describes streams of the node's cluster
	serviceUsage    = "router.usage"
	serviceCatalog  = "router.catalog"
	serviceSettle   = "router.settle"
)

// caller reaches the services of nodes (the mesh) or of clusters (the gateway).
type caller interface {
	Call(ctx context.Context, to, service string, req []byte) ([]byte, error)
}

// service adapts a function to the mesh and the gateway.
func service[Req, Res any](fn func(context.Context, *Req) (Res, error)) func(context.Context, string, []byte) ([]byte, error) {
	return func(ctx context.Context, from string, body []byte) ([]byte, error) {
		var req Req
		if err := json.Unmarshal(body, &req); err != nil {
			return nil, fmt.Errorf("reading a request of %s: %w", from, err)
		}
		res, err := fn(ctx, &req)
		if err != nil {
			return nil, err
		}
		return json.Marshal(res)
	}
}

// call calls a service.
func call[Res any](ctx context.Context, via caller, to, service string, req any) (res Res, err error) {
	body, err := json.Marshal(req)
	if err == nil {
		body, err = via.Call(ctx, to, service, body)
	}
	if err == nil {
		err = json.Unmarshal(body, &res)
	}
	return res, err
}

// survey calls ask for all names concurrently, and returns the successful results.
func survey[Res any](names []string, ask func(name string) (Res, error)) []Res {
	var (
		wg      sync.WaitGroup
		mu      sync.Mutex
		answers []Res
	)
	for _, name := range names {
		wg.Go(func() {
			if res, err := ask(name); err == nil {
				mu.Lock()
				defer mu.Unlock()
				answers = append(answers, res)
			}
		})
	}
	wg.Wait()
	return answers
}
