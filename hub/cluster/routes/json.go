package routes

import (
	"context"
	"encoding/json"
	"fmt"
)

// Caller calls services on the nodes of this cluster, as a [Mesh] does, or in other clusters, as a gateway does.
type Caller interface {
	Call(ctx context.Context, to, service string, req []byte) ([]byte, error)
}

// CallJSON calls a service whose request and response are JSON.
func CallJSON[A any](ctx context.Context, via Caller, to, service string, req any) (resp A, err error) {
	doc, err := json.Marshal(req)
	if err == nil {
		doc, err = via.Call(ctx, to, service, doc)
	}
	if err == nil {
		err = json.Unmarshal(doc, &resp)
	}
	return resp, err
}

// Server is the other end of a [Caller].
type Server interface {
	Serve(service string, fn func(ctx context.Context, from string, req []byte) ([]byte, error))
}

// ServeJSON registers a service for [CallJSON].
func ServeJSON[Q, A any](m Server, service string, fn func(context.Context, Q) (A, error)) {
	m.Serve(service, func(ctx context.Context, from string, doc []byte) ([]byte, error) {
		var req Q
		if err := json.Unmarshal(doc, &req); err != nil {
			return nil, fmt.Errorf("reading a request of %s: %w", from, err)
		}
		resp, err := fn(ctx, req)
		if err != nil {
			return nil, err
		}
		return json.Marshal(resp)
	})
}
