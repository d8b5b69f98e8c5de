package ingest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/jetstream/api"
	"petiole/sync/frame"
)

// Cluster is what Targets need from the cluster on a hub with several nodes.
type Cluster interface {
	// Name returns this node's name.
	Name() string
	// Nodes returns the number of nodes with JetStream, running or not.
	Nodes() int
	// Leader returns the node that leads a stream as far as this node knows, or "". It does not wait.
	Leader(account, stream string) string
	// Locate waits until a stream has a leader, and returns that node. It returns
	// [api.ErrStreamNotFound] only if a majority confirms that the stream does not exist.
	Locate(ctx context.Context, account, stream string) (node string, err error)
	// Elsewhere returns the other cluster that has the stream if this cluster lacks it, or "".
	Elsewhere(ctx context.Context, account, stream string) (cluster string, err error)
	// Unheard returns another cluster whose streams this node has never learned, or "".
	Unheard() string
	// Create creates a stream unless one of that name exists, and reports whether it did.
	Create(ctx context.Context, account string, cfg api.StreamConfig) (bool, error)
	// Isolated reports whether this node reaches no majority.
	Isolated() bool
	// Dial connects to another node, which passes its end of the connection to [Targets.Serve]. The
	// connection closes when that node goes down.
	Dial(ctx context.Context, node string) (net.Conn, error)
	// Home is like Elsewhere, but does not wait.
	Home(account, stream string) (cluster string)
	// DialHome is Dial for a stream's leader in the cluster home. The connection also closes when that leader
	// changes. The errors are for the edge.
	DialHome(ctx context.Context, home, account, stream string) (net.Conn, error)
}

const (
	// leaderTimeout is how long an edge's request to open an export waits for the stream's leader
	// before the edge gets an error.
	leaderTimeout = 5 * time.Second
	// leaderRetry is the delay before the next attempt after a node has refused to open an export
	// because it does not lead the stream.
	leaderRetry = 100 * time.Millisecond
)

// errMoved ends an export after the hub's stream has changed its leader. The edge must open the
// export again, and the response shows which batches were stored.
var errMoved = &frame.Error{Code: frame.CodeMoved, Text: "the hub's stream has another leader; the export goes on"}

var errRevoked = &frame.Error{Code: frame.CodeDenied, Text: "the hub has shut out or replaced this edge: have it invited again with `hub invite`"}

// transient reports whether an error goes away once the stream has a leader.
func transient(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || failure("", err).Code == frame.CodeMoved
}

// route opens an export on the node that leads the hub's stream. The argument from is the name of
// the edge's stream.
func (ts *Targets) route(ctx context.Context, r *request, from string) (writer, error) {
	search, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	for search.Err() == nil {
		var w writer
		to, err := ts.locate(search, r, from)
		if err == nil && to.node == ts.o.Cluster.Name() {
			w, err = ts.openLed(ctx, r)
		} else if err == nil {
			w, err = ts.relayTo(to).open(ctx, r)
		}
		if err == nil || !transient(err) {
			return w, err
		}
		retry.Sleep(search, leaderRetry)
	}
	switch {
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case ts.o.Cluster.Isolated():
		return nil, frame.ErrIsolated
	}
	return nil, &frame.Error{Code: frame.CodeStorage, RetryAfter: 1, Text: fmt.Sprintf(
		"stream %q of the hub has no leader: start the nodes that hold it; `hub status` names them", r.label())}
}

// locate returns the leader of the export's stream. It creates the stream if no cluster has it.
func (ts *Targets) locate(ctx context.Context, r *request, from string) (leader, error) {
	node, err := ts.o.Cluster.Locate(ctx, r.Account, r.To)
	if errors.Is(err, api.ErrStreamNotFound) {
		switch home, err := ts.o.Cluster.Elsewhere(ctx, r.Account, r.To); {
		case err != nil:
			return leader{}, err
		case home != "":
			ts.sight(r, home)
			return leader{home: home, account: r.Account, stream: r.To}, ts.checkCrossing(r, home)
		}
		refused := ts.create(ctx, r, from)
		if node, err = ts.o.Cluster.Locate(ctx, r.Account, r.To); err != nil { // it may also have moved here meanwhile
			err = cmp.Or(refused, err)
		}
	}
	if err == nil {
		ts.sight(r, "")
	}
	return leader{node: node}, err
}

func (ts *Targets) create(ctx context.Context, r *request, from string) error {
	if err := ts.checkNameFree(r); err != nil {
		return err
	}
	cfg, err := ts.template(r.To, from)
	if err != nil {
		return err
	}
	created, err := ts.o.Cluster.Create(ctx, r.Account, cfg)
	if created && err == nil {
		ts.logCreated(r)
	}
	return err
}

// openLed opens an export on a stream that this node is expected to lead.
func (ts *Targets) openLed(ctx context.Context, r *request) (*target, error) {
	st, ok := ts.o.Engine.StreamOf(r.Account, r.To)
	if !ok || !st.Leading() {
		return nil, errMoved
	}
	return ts.openTarget(ctx, st, r)
}

// untilEnd wraps the callback done so that it is called with an error if the export ends before the
// proposal's outcome is known. That is needed because a deposed leader learns the outcome of its
// proposals only when it reaches a majority again.
func (t *target) untilEnd(done func(frame.Position, error)) func(frame.Position, error) {
	stop := context.AfterFunc(t.ctx, func() { done(frame.Position{}, context.Cause(t.ctx)) })
	return func(pos frame.Position, err error) {
		if stop() {
			done(pos, err)
		}
	}
}
