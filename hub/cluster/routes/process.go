package routes

import "context"

// process is one run of another node. It may span several sessions.
type process struct {
	id     string
	ctx    context.Context
	cancel context.CancelFunc
}

// processes has the latest process of each node, by name.
type processes map[string]process

// enter returns a context that ends with parent, or when another process connects under the same name.
// A machine that loses power closes no connection, so only its return shows that they are dead.
func (ps processes) enter(parent context.Context, name, id string) context.Context {
	p, known := ps[name]
	if known && p.id == id {
		return p.ctx
	}
	if known {
		p.cancel()
	}
	p.id = id
	p.ctx, p.cancel = context.WithCancel(parent)
	ps[name] = p
	return p.ctx
}
