package router

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
)

// The services that routers offer each other. Requests and responses are JSON.
const (
	serviceLed      = "router.led"      // returns the info of streams that the called node leads
	serviceDescribe = "router.describe" // returns the info of streams anywhere in the called node's cluster
	serviceUsage    = "router.usage"
	serviceCatalog  = "router.catalog"
	serviceSettle   = "router.settle"
)

// service wraps a typed function as a service with JSON requests and responses, for the mesh or the
// gateway.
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

// survey calls the function ask concurrently for each of the names, and returns the results of the
// calls that succeed.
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
