package links

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"petiole/hub/edges"
	"petiole/internal/fleet"
	"petiole/sync/frame"
)

// The node that has listened longest keeps the book of edges, and the others ask it. That needs
// no election: two keepers would only write the same facts twice.

// keeperCheck is how often a node checks whether it is the keeper.
const keeperCheck = 2 * time.Second

var errNoListener = errors.New("this node does not listen for edges")

// keeper holds the book while this node keeps it.
type keeper struct {
	lock chan struct{}
	book *edges.Book
	name atomic.Pointer[string] // of the keeper, as last found
	hung atomic.Pointer[timeout]
}

// timeout is a call that a node did not answer.
type timeout struct {
	node string
	at   time.Time
}

func (m *Member) serveFleet() {
	serveListener(m, serviceSince, func(_ context.Context, l *Listener, _ any) (time.Time, error) { return l.since, nil })
	serveListener(m, serviceConnected, func(_ context.Context, l *Listener, _ any) (connected, error) { return l.connected(), nil })
	serveListener(m, serviceReport, func(ctx context.Context, l *Listener, _ any) (fleet.Report, error) {
		book, err := l.openBook(ctx)
		if err != nil {
			return fleet.Report{}, err
		}
		return book.Report(), nil
	})
	serveListener(m, serviceForget, func(ctx context.Context, l *Listener, name string) (int, error) {
		book, err := l.openBook(ctx)
		if err != nil {
			return 0, err
		}
		return book.Forget(name), nil
	})
	serve(m.o.Mesh, serviceStreams, func(_ context.Context, list []fleet.Stream) ([]fleet.Stream, error) {
		return edges.Measure(m.o.Engine, list), nil
	})
}

func serveListener[Q, A any](m *Member, service string, fn func(context.Context, *Listener, Q) (A, error)) {
	serve(m.o.Mesh, service, func(ctx context.Context, question Q) (answer A, err error) {
		if l := m.listener.Load(); l != nil {
			return fn(ctx, l, question)
		}
		return answer, errNoListener
	})
}

// keeperName returns the node that has listened longest, of those that answer.
func (l *Listener) keeperName() string {
	name, since := l.m.o.Mesh.Name(), l.since
	for node, t := range askAll[time.Time](l, serviceSince, nil) {
		if t.Before(since) || t.Equal(since) && node < name {
			name, since = node, t
		}
	}
	l.keeper.name.Store(&name)
	return name
}

// askKeeper is brief, because `hub status` waits for it.
func askKeeper[A any](l *Listener, service string, question any) (A, error) {
	ctx, cancel := context.WithTimeout(l.work.ctx, 2*askTimeout)
	defer cancel()
	if name := l.keeper.name.Load(); name != nil {
		answer, err := ask[A](ctx, l.m.o.Mesh, *name, service, question)
		if ctx.Err() != nil {
			l.keeper.hung.Store(&timeout{*name, time.Now()})
		}
		if err == nil || ctx.Err() != nil {
			return answer, err
		}
	}
	return ask[A](ctx, l.m.o.Mesh, l.keeperName(), service, question)
}

// keep holds the book open while this node is the keeper.
func (l *Listener) keep() {
	tick := time.NewTicker(keeperCheck)
	defer tick.Stop()
	for {
		select {
		case <-l.work.ctx.Done():
			l.closeBook((*edges.Book).Close)
			return
		case <-tick.C:
		}
		// The others choose a keeper without an isolated node, whose book falls behind.
		if l.keeperName() != l.m.o.Mesh.Name() || (leaders{l.m.o}).Isolated() {
			l.closeBook((*edges.Book).Abandon)
		} else if _, err := l.openBook(l.work.ctx); err != nil {
			l.m.o.Log.Debug("the book of edges is not open yet", "error", err)
		}
	}
}

// openBook returns the book, which it reads from the buckets' leaders if need be.
func (l *Listener) openBook(ctx context.Context) (*edges.Book, error) {
	k := &l.keeper
	select {
	case k.lock <- struct{}{}:
		defer func() { <-k.lock }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if l.work.ctx.Err() != nil {
		return nil, errNoListener
	}
	if k.book == nil {
		b, err := fetchBuckets(ctx, l.m)
		if err != nil {
			return nil, err
		}
		k.book = edges.Open(l.bookOptions(b))
	}
	return k.book, nil
}

func (l *Listener) closeBook(how func(*edges.Book)) {
	k := &l.keeper
	k.lock <- struct{}{}
	defer func() { <-k.lock }()
	if k.book != nil {
		how(k.book)
		k.book = nil
	}
}

func (l *Listener) bookOptions(b edges.Buckets) edges.Options {
	c := &census{l: l, nodes: map[string]connected{}}
	return edges.Options{
		Engine: l.m.o.Engine, Buckets: b, Started: l.since, Created: l.created,
		Links: c.take, Refused: c.refused, Orphaned: c.orphaned, Hub: l.Describe, Devices: l.m.Devices.List, Log: l.m.o.Log,
	}
}

// created is [edges.Options.Created] for the streams of all nodes.
func (l *Listener) created(account, stream string) time.Time {
	if s := l.m.o.Cluster.State().Stream(account, stream); s != nil {
		return s.Created
	}
	return time.Time{}
}

// Report returns how the edges of all nodes fare. Without a keeper it combines this node's replicas
// of the buckets with the nodes that answer.
func (l *Listener) Report() fleet.Report {
	r, err := askKeeper[fleet.Report](l, serviceReport, nil)
	if err != nil {
		r = edges.Peek(l.bookOptions(nil))
	} else {
		here := l.Describe()
		r.Hub.Name, r.Hub.Version, r.Hub.Nodes = here.Name, here.Version, here.Nodes
	}
	if l.m.o.Cluster.Outnumbered() {
		blameIsolation(&r)
	}
	return r
}

// blameIsolation names this node as the cause for all edges. It sends them away, so that they would
// seem silent or about to catch up in turns.
func blameIsolation(r *fleet.Report) {
	cause := frame.ErrIsolated.Error()
	for i := range r.Edges {
		e := &r.Edges[i]
		if !e.Online {
			e.Refused = cause
		}
		for j := range e.Exports {
			e.Exports[j].Error = cause
		}
	}
	r.Judge()
}

// Forget is [edges.Book.Forget] for the cluster.
func (l *Listener) Forget(name string) (int, error) {
	n, err := askKeeper[int](l, serviceForget, name)
	if err != nil {
		return 0, fmt.Errorf("the cluster's list of edges is not available (%w): see `hub status`", err)
	}
	return n, nil
}

// Measure is [edges.Measure] for the cluster. While a leader changes, a stream may come twice.
func (l *Listener) Measure(streams []fleet.Stream) (measured []fleet.Stream) {
	for _, led := range askAll[[]fleet.Stream](l, serviceStreams, streams) {
		measured = append(measured, led...)
	}
	return measured
}
