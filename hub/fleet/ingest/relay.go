package ingest

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"

	"petiole/internal/jetstream/command"
	"petiole/sync/frame"
)

// leader is the other end of a relay: a node of this cluster, or the node that leads one stream in another.
type leader struct {
	node                  string
	home, account, stream string
}

// relay is a connection to another node. It carries the exports of this node's edges to the streams
// that the other node leads.
type relay struct {
	targets *Targets
	to      leader
	wire    *wire
	total   *budget
	refusal atomic.Pointer[frame.Error] // why another cluster was not reached

	mu      sync.Mutex
	lastID  uint32
	exports map[uint32]*relayed
}

// relayTo returns the relay to a leader. A new one connects in the background.
func (ts *Targets) relayTo(to leader) *relay {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	if r := ts.relays[to]; r != nil && r.wire.ctx.Err() == nil {
		return r
	}
	maps.DeleteFunc(ts.relays, func(_ leader, r *relay) bool { return r.wire.ctx.Err() != nil })
	r := &relay{targets: ts, to: to, wire: newWire(ts.ctx), total: ts.budgetLocked(to), exports: map[uint32]*relayed{}}
	ts.relays[to] = r
	if ts.ctx.Err() == nil {
		ts.running.Go(r.run)
	}
	return r
}

// budgetLocked returns the budget of a new relay. All relays to one other cluster share theirs.
func (ts *Targets) budgetLocked(to leader) *budget {
	for other, r := range ts.relays {
		if to.home != "" && other.home == to.home {
			return r.total
		}
	}
	return newBudget(ts.o.Total / 4)
}

// Reroute ends the exports that this node relays to another node, if that node no longer leads
// their stream. The former leader cannot end them itself if it is paused or cut off.
func (ts *Targets) Reroute() {
	ts.mu.Lock()
	relays := slices.Collect(maps.Values(ts.relays))
	ts.mu.Unlock()
	for _, r := range relays {
		r.mu.Lock()
		exports := slices.Collect(maps.Values(r.exports))
		r.mu.Unlock()
		for _, x := range exports {
			x.checkLeader()
		}
	}
}

func (r *relay) run() {
	defer r.wire.cancel()
	conn, err := r.dial()
	if err == nil {
		err = r.wire.run(conn, r.handle)
	} else if fe, ok := errors.AsType[*frame.Error](err); ok {
		r.refusal.Store(fe)
	}
	r.targets.log.Debug("the connection for exports to another node has ended", "to", cmp.Or(r.to.node, r.to.home), "error", err)
}

func (r *relay) dial() (net.Conn, error) {
	ctx, cancel := context.WithTimeout(r.wire.ctx, stallTimeout)
	defer cancel()
	if r.to.home != "" {
		return r.targets.o.Cluster.DialHome(ctx, r.to.home, r.to.account, r.to.stream)
	}
	return r.targets.o.Cluster.Dial(ctx, r.to.node)
}

// handle processes a frame from the leader.
func (r *relay) handle(t frame.Type, content []byte) error {
	switch t {
	case frame.TypeAccept:
		a, err := frame.DecodeAccept(content)
		if x := r.find(a.Offer); err == nil && x != nil {
			select {
			case x.accepted <- a:
			default:
			}
		}
		return err
	case frame.TypePosition:
		id, pos, err := frame.DecodePosition(content)
		if x := r.find(id); err == nil && x != nil {
			x.settle(pos, nil)
		}
		return err
	case frame.TypeError:
		fe, err := frame.DecodeError(content)
		if err != nil {
			return err
		}
		if x := r.find(fe.Offer); x != nil {
			x.end(fe)
		}
		return nil
	}
	return fmt.Errorf("%v from a stream's leader: %w", t, frame.ErrMalformed)
}

func (r *relay) find(id uint32) *relayed {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.exports[id]
}

// relayed is an export whose stream another node leads. It forwards the export's batches to that
// node.
type relayed struct {
	opened
	relay    *relay
	id       uint32
	own      *budget
	accepted chan frame.Accept

	mu      sync.Mutex // guards the fields below, and serializes the calls of the batches' done callbacks
	pending []pendingBatch
}

type pendingBatch struct {
	size   int64
	charge int64 // see relayed.charge
	done   func(frame.Position, error)
}

// open opens an export, and returns when the leader has responded. The export lasts until ctx ends.
func (r *relay) open(ctx context.Context, req *request) (*relayed, error) {
	sent := *req
	sent.Far = r.to.home != ""
	doc, err := json.Marshal(&sent)
	if err != nil {
		return nil, err
	}
	x := &relayed{opened: newOpened(ctx, req), relay: r, own: newBudget(r.targets.o.PerExport / 2), accepted: make(chan frame.Accept, 1)}
	r.mu.Lock()
	r.lastID++
	x.id = r.lastID
	r.exports[x.id] = x
	r.mu.Unlock()
	r.wire.send((&frame.Request{ID: x.id, Topic: relayVersion, Data: doc}).Append)
	unwatch := context.AfterFunc(r.wire.ctx, func() { x.end(cmp.Or(r.refusal.Load(), errMoved)) })
	context.AfterFunc(x.ctx, func() {
		unwatch()
		x.close()
	})
	x.checkLeader() // check the leader once more, because a call of Reroute just before this would have missed the new export
	select {
	case a := <-x.accepted:
		x.pos, x.known = a.Position, a.Known
		return x, nil
	case <-x.ctx.Done():
		return nil, context.Cause(x.ctx)
	}
}

func (x *relayed) checkLeader() {
	c, to := x.relay.targets.o.Cluster, x.relay.to
	if c.Leader(x.req.Account, x.req.To) != to.node || c.Home(x.req.Account, x.req.To) != to.home {
		x.end(errMoved)
	}
}

// crowdedWeight divides an export's budget while its relay is crowded.
const crowdedWeight = 32

// charge returns what a batch takes of the export's own budget. A relay is crowded if it has more under
// way than one export can cause. Further batches would only wait in the leader's memory, expanded, so
// each export then gets room for a few. A smaller total would not do: two exports to a full stream
// could use it up.
func (x *relayed) charge(size int64) int64 {
	if x.relay.total.used() > x.own.whole*3/2 {
		return size * crowdedWeight
	}
	return size
}

// write implements writer.
func (x *relayed) write(in *command.Ingest, done func(frame.Position, error)) error {
	if home := x.relay.to.home; home != "" {
		if err := x.relay.targets.checkCrossing(x.req, home); err != nil {
			x.end(err)
			return err
		}
	}
	size := sizeOf(in)
	charge := x.charge(size)
	if err := takeBoth(x.ctx, x.own, x.relay.total, charge, size); err != nil {
		return err
	}
	x.mu.Lock()
	x.pending = append(x.pending, pendingBatch{size, charge, done})
	x.mu.Unlock()
	if x.ctx.Err() != nil { // the export has ended meanwhile, and its cleanup may have missed this batch
		x.failPending()
		return nil
	}
	content := newBuffer()
	defer content.release()
	content.b = in.AppendTo(binary.BigEndian.AppendUint32(slices.Grow(content.b, int(size)), x.id))
	x.relay.wire.send(func(b []byte) []byte { return frame.Append(b, frame.TypeBatch, content.b, false) })
	return nil
}

// settle reports the outcome of the oldest pending batch to its callback, and returns false if no
// batch is pending. After the export has ended, settle ignores positions from the leader, because
// they may belong to a batch that has already been reported as failed.
func (x *relayed) settle(pos frame.Position, err error) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	if len(x.pending) == 0 || err == nil && x.ctx.Err() != nil {
		return false
	}
	b := x.pending[0]
	x.pending[0] = pendingBatch{}
	x.pending = x.pending[1:]
	x.own.give(b.charge)
	x.relay.total.give(b.size)
	b.done(pos, err)
	return true
}

func (x *relayed) failPending() {
	for more := true; more; {
		more = x.settle(frame.Position{}, context.Cause(x.ctx))
	}
}

// close cleans up after the export has ended.
func (x *relayed) close() {
	r := x.relay
	if r.to.home != "" {
		r.targets.sight(x.req, r.to.home)
	}
	r.mu.Lock()
	delete(r.exports, x.id)
	r.mu.Unlock()
	r.wire.send((&frame.Error{Code: frame.CodeShutdown, Offer: x.id}).Append)
	x.failPending()
}
