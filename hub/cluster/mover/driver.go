package mover

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"petiole/hub/cluster"
	"petiole/hub/cluster/handover"
	"petiole/hub/cluster/meta"
	"petiole/internal/base/health"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/lifecycle"
	"petiole/storage/replication"
)

// driver takes the steps that package handover decides, at the stream's leader.
type driver struct {
	*Mover
	move     *meta.Move
	changed  lifecycle.Signal
	senders  []*sender
	progress atomic.Pointer[cluster.MoveProgress]

	stream      command.MoveState
	streamSince time.Time
	trouble     trouble // of the last step
}

// trouble is an error, and the time since which each attempt has failed.
type trouble struct {
	err   error
	since time.Time
}

func (t *trouble) set(err error) {
	if t.err == nil {
		t.since = time.Now()
	}
	t.err = err
}

func (t *trouble) lasts() bool { return t.err != nil && time.Since(t.since) >= patience }

func (m *Mover) drive(ctx context.Context, mv *meta.Move) {
	d := &driver{Mover: m, move: mv, changed: lifecycle.NewSignal()}
	d.progress.Store(&cluster.MoveProgress{MoveID: mv.MoveID})
	m.mu.Lock()
	m.drivers[d] = struct{}{}
	m.mu.Unlock()
	defer func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.drivers, d)
	}()
	for _, node := range mv.Targets {
		s := &sender{d: d, node: node.Name}
		d.senders = append(d.senders, s)
		m.life.Go(func() { s.run(ctx) })
	}
	for ctx.Err() == nil {
		action, c := handover.Next(d.observe())
		err := d.step(ctx, action, c)
		d.trouble.set(err)
		if err == nil && action == handover.Commit {
			continue
		}
		select {
		case <-d.changed:
		case <-time.After(retryPause):
		case <-ctx.Done():
		}
	}
}

// observe collects the facts, and publishes the progress.
func (d *driver) observe() *handover.Facts {
	mv := d.move
	home, _ := d.o.Gateway.Find(mv.Account, mv.Name)
	f := &handover.Facts{Accepted: mv.In(meta.Leaving), Listed: home.Is(mv.UID) && home.Moves == mv.Number}
	machine, _ := d.o.Cluster.Led(mv.StreamID)
	if machine != nil {
		f.Stream = machine.Move()
	}
	f.Stream = f.Stream.Of(mv.Number)
	if f.Stream != d.stream {
		d.stream, d.streamSince = f.Stream, time.Now()
	}
	f.Age = time.Since(d.streamSince)
	size, stuck := sizeOf(machine), d.trouble
	p := &cluster.MoveProgress{MoveID: mv.MoveID, Copied: size, Bytes: size, Halted: f.Stream.Halted()}
	for _, s := range d.senders {
		c, t := s.describe()
		f.Copies, p.Copied = append(f.Copies, c), min(p.Copied, s.meter.of(size))
		if t.lasts() {
			stuck = t
		}
	}
	switch {
	case p.Halted && f.Age >= haltPatience && d.trouble.err != nil:
		p.Problem = new(health.MoveHalted.New("stream %s is halted until cluster %s confirms that it serves it: %v. Connect the clusters, and start their nodes; if %[2]s is gone for good, run `%[4]s`",
			mv.StreamID, mv.Cluster, d.trouble.err, meta.RecoverCommand(mv.StreamID, "--take")))
	case stuck.lasts():
		p.Problem = new(health.MoveWaits.New("the move of stream %s to cluster %s waits: %v. Fix that, or run `nats stream cluster cancel-move %s`", mv.StreamID, mv.Cluster, stuck.err, mv.Name))
	}
	d.progress.Store(p)
	return f
}

// sizeOf returns the bytes of a replica, which may be nil.
func sizeOf(r *jetstream.Replicated) uint64 {
	if r != nil {
		if s := r.Stream(); s != nil {
			return s.State().Bytes
		}
	}
	return 0
}

func (d *driver) step(ctx context.Context, action handover.Action, c command.Move) (err error) {
	switch action {
	case handover.Prepare:
		return d.prepare(ctx)
	case handover.Commit:
		_, err = d.commit(d.move.MoveID, c)
	case handover.Take:
		return d.leave(ctx)
	case handover.Stay:
		return d.stay(ctx, d.move.MoveID, d.stream)
	case handover.Fence:
		return d.fence(ctx)
	}
	return err
}

func (d *driver) prepare(ctx context.Context) error {
	targets, err := d.findTargets(ctx)
	switch refusal := refusalIn(err); {
	case ctx.Err() != nil:
		return ctx.Err()
	case refusal != nil:
		d.o.Log.Warn("a stream's move is refused", "stream", d.move.String(), "cluster", d.move.Cluster, "reason", refusal.Description)
		return d.record(ctx, meta.MoveStep{Op: meta.MoveWithdraw, MoveID: d.move.MoveID, Failure: refusal})
	case err != nil:
		return err
	}
	d.o.Router.SettleGateways(ctx) // all nodes hold the subjects before the stream first stops
	return d.record(ctx, meta.MoveStep{Op: meta.MoveAccepted, MoveID: d.move.MoveID, Targets: targets})
}

func (d *driver) findTargets(ctx context.Context) (_ []api.DesiredPeer, err error) {
	req := request{Op: opArrive, MoveID: d.move.MoveID, Cluster: d.o.Name, Stream: d.move.Stream}
	if d.o.Readers != nil {
		if req.Readers, err = d.o.Readers.Leaving(ctx, req.StreamID); err != nil {
			return nil, refuse("stream %s cannot move: %v", req.StreamID, err)
		}
	}
	res, err := d.askCluster(ctx, d.move.Cluster, req)
	return res.Targets, err
}

// commit commits a command in the log of a stream that this node leads, and returns the state of that move.
func (m *Mover) commit(id meta.MoveID, c command.Move) (command.MoveState, error) {
	machine, _ := m.o.Cluster.Led(id.StreamID)
	if machine == nil || machine.Spec().UID != id.UID {
		return command.MoveState{}, replication.ErrNotLeader
	}
	s, err := machine.CommitMove(c)
	switch {
	case err != nil:
		return s, err
	case s.Number != id.Number:
		return s, fmt.Errorf("the stream's log is at move %d, not at %d", s.Number, id.Number)
	case s.Last == c.Op:
		m.logStep(id, c.Op.String())
	}
	return s, nil
}

// stay records that the stream's log has ended a move.
func (m *Mover) stay(ctx context.Context, id meta.MoveID, s command.MoveState) error {
	c := meta.MoveStep{Op: meta.MoveStay, MoveID: id}
	if s.Reason != "" {
		c.Failure = refuse("%s", s.Reason)
		m.o.Log.Warn("a stream's move has failed, and the stream stays here", "stream", id.String(), "reason", s.Reason)
	}
	return m.record(ctx, c)
}

// leave tells the target to take the given stream. The replicas here are removed only once it serves.
func (d *driver) leave(ctx context.Context) error {
	res, err := d.askCluster(ctx, d.move.Cluster, request{Op: opTake, MoveID: d.move.MoveID, Index: d.stream.Index})
	if err != nil {
		return err
	}
	c := meta.MoveStep{Op: meta.MoveLeave, MoveID: d.move.MoveID, Cluster: d.move.Cluster}
	if res.Differs {
		c.Op = meta.MoveFence
	}
	return d.record(ctx, c)
}

// fence stops a stream that the target has taken from another history. A deposed leader may merely have missed
// the give, so the stream's log decides.
func (d *driver) fence(ctx context.Context) error {
	s, err := d.commit(d.move.MoveID, command.Move{Op: command.MoveEnd, Number: d.move.Number})
	if err != nil || s.Last != command.MoveEnd {
		return err
	}
	return d.record(ctx, meta.MoveStep{Op: meta.MoveFence, MoveID: d.move.MoveID, Cluster: d.move.Cluster})
}
