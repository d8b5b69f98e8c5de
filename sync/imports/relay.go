package imports

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"petiole/internal/base/varint"
	"petiole/internal/jetstream/api"
	"petiole/sync/frame"
)

// Cluster is what a [Hub] needs on a hub with several nodes.
type Cluster interface {
	// Name returns this node's name.
	Name() string
	// Leader returns the node that leads a stream as far as this node knows, or "". It does not wait.
	Leader(account, stream string) string
	// Locate waits until the stream has a leader, and returns that node. It returns
	// [api.ErrStreamNotFound] only if a majority of the nodes confirms that the stream does not
	// exist.
	Locate(ctx context.Context, account, stream string) (node string, err error)
	// Elsewhere returns the name of another cluster that has the stream, if this cluster lacks it.
	// Otherwise it returns "".
	Elsewhere(ctx context.Context, account, stream string) (cluster string, err error)
	// Dial connects to another node, which passes its end of the connection to [Hub.Serve]. The
	// connection closes when that node goes down.
	Dial(ctx context.Context, node string) (net.Conn, error)
	// Home is like Elsewhere, but does not wait.
	Home(account, stream string) (cluster string)
	// DialHome is Dial for a stream's leader in the cluster home. The connection also closes when that leader
	// changes. The errors are for the edge.
	DialHome(ctx context.Context, home, account, stream string) (net.Conn, error)
}

// If the edge's node does not lead the stream, it relays the feed from the leader. Each relayed
// feed has its own connection between the nodes, so a slow edge delays no other edge. The table
// lists the direction, type and content of the frames on that connection:
//
//	to the leader    want         a request value, as JSON
//	                 have, check  unchanged from the edge
//	from the leader  changes      a progress value, then frames for the edge's lane
//	                 end          the error that ended the feed

// leaderTimeout is how long a feed waits for its stream's leader before the edge gets an error.
const leaderTimeout = 5 * time.Second

// route records which node leads the stream of an open feed, so that the feed can be ended when the
// leader changes.
type route struct {
	req  *request
	node string // empty if another cluster has the stream
	home string // that cluster
	end  context.CancelCauseFunc
}

// route serves a feed from the stream's leader, and returns why the feed ended.
func (h *Hub) route(ctx context.Context, req *request, in *inbox, out output) error {
	c := h.o.Cluster
	if c == nil {
		return h.lead(ctx, req, in, out)
	}
	node, home, err := h.locate(ctx, req)
	if err != nil {
		return err
	}
	r := &route{req: req, node: node, home: home}
	ctx, r.end = context.WithCancelCause(ctx)
	defer r.end(nil)
	h.mu.Lock()
	h.routed[r] = struct{}{}
	h.mu.Unlock()
	defer func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		delete(h.routed, r)
	}()
	h.checkLeader(r) // once more: a Reroute just before r was registered would have missed this feed
	if node == c.Name() {
		return h.lead(ctx, req, in, out)
	}
	if home != "" {
		return h.relayFar(ctx, home, *req, in, out)
	}
	dial, cancel := context.WithTimeout(ctx, leaderTimeout)
	conn, err := c.Dial(dial, node)
	cancel()
	if err != nil {
		return frame.Errorf(frame.CodeStorage, "node %q of the hub leads stream %q, but does not serve it: %v", node, req.Stream, err)
	}
	return relay(ctx, conn, req, in, out)
}

// locate returns the node that leads a feed's stream, or else the other cluster that has the stream.
func (h *Hub) locate(ctx context.Context, req *request) (node, home string, err error) {
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	for range 2 { // the stream may move to this cluster between the two questions
		node, err = h.o.Cluster.Locate(ctx, req.Account, req.Stream)
		switch {
		case err == nil:
			return node, "", nil
		case !errors.Is(err, api.ErrStreamNotFound):
			return "", "", frame.Errorf(frame.CodeStorage, "the hub's stream %q has no leader: start the nodes that hold it; `hub status` names them", req.Stream)
		}
		if home, err = h.o.Cluster.Elsewhere(ctx, req.Account, req.Stream); err == nil && home != "" {
			return "", home, nil
		}
	}
	return "", "", h.missing(req)
}

// Reroute ends the feeds whose streams have a different leader now, or none. This is needed because
// a leader that is paused or unreachable cannot end its feeds itself. Call it after each change of
// the cluster.
func (h *Hub) Reroute() {
	h.mu.Lock()
	routes := slices.Collect(maps.Keys(h.routed))
	h.mu.Unlock()
	for _, r := range routes {
		h.checkLeader(r)
	}
}

func (h *Hub) checkLeader(r *route) {
	c := h.o.Cluster
	sameLeader := c.Leader(r.req.Account, r.req.Stream) == r.node
	if !sameLeader || c.Home(r.req.Account, r.req.Stream) != r.home {
		r.end(errMoved)
	}
}

func relayReader(conn io.Reader) *frame.Reader {
	r := frame.NewReader(conn, 2*maxContent)
	r.Handles = isFeedType
	return r
}

func isFeedType(t frame.Type) bool { return t >= typeWant && t <= typeEnd }

// relay passes a feed between the edge and the leader at the other end of conn.
func relay(ctx context.Context, conn net.Conn, req *request, in *inbox, out output) error {
	var writer sync.WaitGroup
	defer writer.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	writer.Go(func() {
		frames := frame.Append(nil, typeWant, mustJSON(req), false)
		for {
			if _, err := conn.Write(frames); err != nil {
				return
			}
			select {
			case <-ctx.Done():
				return
			case <-in.wake:
			}
			haves, check := in.take()
			frames = frames[:0]
			for range haves {
				frames = frame.Append(frames, typeHave, nil, false)
			}
			if check != nil {
				frames = frame.Append(frames, typeCheck, check, false)
			}
		}
	})
	for r := relayReader(conn); ; {
		t, content, err := r.Next(nil)
		if err != nil {
			return errMoved
		}
		if t != typeChanges {
			return decodeFailure(content)
		}
		v := varint.NewReader(content)
		p := progress{through: v.Uint(), lacks: v.Uint(), current: v.Uint() == 1}
		if err := out(v.Rest(), p); err != nil {
			return err
		}
	}
}

// Serve sends a feed of a stream that this node leads to another node, which relays it to the edge.
// It returns when the feed has ended.
func (h *Hub) Serve(_ string, conn net.Conn) {
	var reader sync.WaitGroup
	defer reader.Wait()
	defer conn.Close()
	r := relayReader(conn)
	t, content, err := r.Next(nil)
	if err != nil || t != typeWant {
		return
	}
	req := new(request)
	if err := json.Unmarshal(content, req); err != nil {
		return
	}
	in := newInbox()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	reader.Go(func() {
		defer cancel()
		for {
			t, content, err := r.Next(nil)
			if err != nil {
				return
			}
			in.put(t, content)
		}
	})
	err = h.lead(ctx, req, in, func(frames []byte, p progress) error {
		var current uint64
		if p.current {
			current = 1
		}
		body := appendUints(nil, p.through, p.lacks, current)
		body = append(body, frames...)
		_, err := conn.Write(frame.Append(nil, typeChanges, body, false))
		return err
	})
	_ = conn.SetWriteDeadline(time.Now().Add(leaderTimeout))
	failure := appendFailure(nil, frame.ErrorOf(err, frame.CodeInternal))
	_, _ = conn.Write(frame.Append(nil, typeEnd, failure, false)) // ignore a failed write: closing the connection ends the feed too
}
