package ingest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/retry"
	"petiole/sync/frame"
)

// Cluster is what a Sink needs from the cluster on a hub with several nodes.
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
	// RequireArrivals returns an error until all nodes can apply a record with a [command.Arrival].
	RequireArrivals() error
	// Isolated reports whether this node reaches no majority.
	Isolated() bool
	// Dial connects to another node, which passes its end of the connection to [Sink.Serve]. The
	// connection closes when that node goes down.
	Dial(ctx context.Context, node string) (net.Conn, error)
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
func (s *Sink) route(ctx context.Context, r *request, from string) (writer, error) {
	search, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	for search.Err() == nil {
		var w writer
		node, err := s.locate(search, r, from)
		if err == nil && node == s.o.Cluster.Name() {
			w, err = s.openLed(ctx, r)
		} else if err == nil {
			w, err = s.relayTo(node).open(ctx, r)
		}
		if err == nil || !transient(err) {
			return w, err
		}
		retry.Sleep(search, leaderRetry)
	}
	switch {
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case s.o.Cluster.Isolated():
		return nil, frame.ErrIsolated
	}
	return nil, &frame.Error{Code: frame.CodeStorage, RetryAfter: 1, Text: fmt.Sprintf(
		"stream %q of the hub has no leader: start the nodes that hold it; `hub status` names them", r.label())}
}

// sighting says when an export last found its stream in another cluster.
type sighting struct {
	cluster string
	at      time.Time
}

// nameReserved is how long after that the export does not create the stream. A restore begins with a
// deletion, and an edge that keeps offering would take the name at once.
const nameReserved = time.Hour

// locate returns the leader of the export's stream. It creates the stream if necessary.
func (s *Sink) locate(ctx context.Context, r *request, from string) (string, error) {
	node, err := s.o.Cluster.Locate(ctx, r.Account, r.To)
	if !errors.Is(err, api.ErrStreamNotFound) {
		return node, err
	}
	name := [2]string{r.Account, r.To}
	switch home, err := s.o.Cluster.Elsewhere(ctx, r.Account, r.To); {
	case err != nil:
		return "", err
	case home != "": // another cluster has the stream; creating one here would hide it from this cluster's clients
		s.elsewhere.Store(name, sighting{home, time.Now()})
		return "", &frame.Error{Code: frame.CodeTarget, Text: fmt.Sprintf(
			"stream %q lives in cluster %q, and an edge fills only streams of its own cluster: export to another stream, or link the edge to %[2]q", r.label(), home)}
	}
	if found, ok := s.elsewhere.Load(name); ok && time.Since(found.(sighting).at) < nameReserved {
		return "", &frame.Error{Code: frame.CodeTarget, Text: fmt.Sprintf(
			"stream %q was in cluster %q within the last hour, and may be restored there: wait, or create it in this cluster", r.label(), found.(sighting).cluster)}
	}
	s.elsewhere.Delete(name)
	if cluster := s.o.Cluster.Unheard(); cluster != "" && r.started { // the edge would take a new stream for the loss of its own
		return "", &frame.Error{Code: frame.CodeTarget, Text: fmt.Sprintf(
			"stream %q may live in cluster %q, which has not answered since this node started: wait for that cluster, or create the stream in this one", r.label(), cluster)}
	}
	cfg, err := s.template(r.To, from)
	if err != nil {
		return "", err
	}
	created, err := s.o.Cluster.Create(ctx, r.Account, cfg)
	if err != nil {
		return "", err
	}
	if created {
		s.logCreated(r)
	}
	return s.o.Cluster.Locate(ctx, r.Account, r.To)
}

// openLed opens an export on a stream that this node is expected to lead.
func (s *Sink) openLed(ctx context.Context, r *request) (*target, error) {
	st, ok := s.o.Engine.StreamOf(r.Account, r.To)
	if !ok || !st.Leading() {
		return nil, errMoved
	}
	return s.openTarget(ctx, st, r)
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
