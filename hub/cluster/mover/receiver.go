package mover

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"petiole/hub/cluster"
	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/multiraft"
	"petiole/internal/base/health"
	"petiole/storage/vfs"
)

// arrival is what a node of the target remembers about its copy between connections.
type arrival struct {
	move   *meta.Move
	meter  meter
	size   atomic.Uint64
	halted atomic.Bool
	full   atomic.Pointer[error] // a connection has ended for lack of room, which the next one reports
}

// expect keeps an arrival until ctx ends.
func (m *Mover) expect(ctx context.Context, mv *meta.Move) {
	a := &arrival{move: mv}
	a.meter.active.Store(time.Now().UnixNano())
	m.mu.Lock()
	m.arrivals[mv.MoveID] = a
	m.mu.Unlock()
	_ = m.o.Router.LoadAccount(ctx, mv.Account) // spares the halt this wait; the router tries again
	<-ctx.Done()
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.arrivals, mv.MoveID)
}

func (a *arrival) progress() cluster.MoveProgress {
	mv, size := a.move, a.size.Load()
	p := cluster.MoveProgress{MoveID: mv.MoveID, Copied: a.meter.of(size), Bytes: size, Halted: a.halted.Load()}
	if a.meter.idle() >= patience {
		p.Problem = new(health.MoveWaits.New("the move of stream %s waits, because cluster %s sends nothing. See `hub status` there. If it shows no move, run `%s` here; if %[2]s is gone for good, run `%[4]s`",
			mv.StreamID, mv.Cluster, meta.RecoverCommand(mv.StreamID, "--discard"), meta.RecoverCommand(mv.StreamID, "--take")))
	}
	return p
}

func (m *Mover) acceptCopy(_ string, conn net.Conn) {
	if !m.life.Go(func() { m.receiveCopy(conn) }) {
		conn.Close()
	}
}

// receiveCopy serves a connection from a sender.
func (m *Mover) receiveCopy(conn net.Conn) {
	defer conn.Close()
	defer context.AfterFunc(m.life.Context(), func() { conn.Close() })()
	c := multiraft.NewCopyConn(conn)
	var h hello
	if receive(c, &h) != nil {
		return
	}
	err := m.o.Cluster.Receive(m.life.Context(), h.MoveID, func(ctx context.Context, in *cluster.Inbound) error {
		a, err := m.admit(in, &h)
		if err != nil {
			return err
		}
		defer context.AfterFunc(ctx, func() { conn.Close() })()
		if err = a.fill(ctx, multiraft.NewCopyConn(&metered{conn, &a.meter}), in); isFull(err) {
			a.full.Store(&err)
		}
		if ctx.Err() == nil && !in.Move().Halted() {
			m.o.Log.Info("the copy of a moving stream is interrupted", "stream", h.String(), "err", err)
		}
		return nil
	})
	if err != nil {
		_ = send(c, unwelcome(err)) // the sender asks again
	}
}

func (m *Mover) admit(in *cluster.Inbound, h *hello) (*arrival, error) {
	m.mu.Lock()
	a := m.arrivals[h.MoveID]
	m.mu.Unlock()
	if a == nil {
		return nil, errors.New("it is not ready yet")
	}
	if err := a.full.Load(); err != nil {
		return nil, *err
	}
	a.size.Store(h.Bytes)
	return a, in.Fits(h.Bytes)
}

func isFull(err error) bool { return vfs.IsNoSpace(err) || errors.Is(err, multiraft.ErrQuota) }

func unwelcome(err error) welcome {
	switch {
	case isFull(err):
		return welcome{Error: err.Error() + "; make room there, and move the stream again", Final: true}
	case errors.Is(err, cluster.ErrNotArriving):
		return welcome{Error: err.Error() + "; move the stream again", Final: true}
	}
	return welcome{Error: err.Error()}
}

// fill follows the sender, and returns why that has ended.
func (a *arrival) fill(ctx context.Context, c *multiraft.CopyConn, in *cluster.Inbound) error {
	var w welcome
	if index, damage := in.Applied(); damage == nil {
		w.Index = index
	}
	a.meter.begin()
	if err := send(c, w); err != nil {
		return err
	}
	for {
		if err := c.Follow(ctx, in); err != nil {
			return err
		}
		a.meter.complete.Store(true)
		a.size.Store(sizeOf(in.Replicated))
		a.halted.Store(in.Move().Halted())
		if err := in.Fits(0); err != nil {
			return err
		}
	}
}
