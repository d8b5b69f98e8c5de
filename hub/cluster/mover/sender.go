package mover

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"petiole/hub/cluster/gateway"
	"petiole/hub/cluster/handover"
	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/multiraft"
	"petiole/internal/base/retry"
	"petiole/internal/jetstream"
	"petiole/storage/replication"
)

const (
	// beat is how long a sender waits for entries before it asks an idle copy whether it is still there.
	beat = handover.MaxLag / 4
	// saveEvery keeps the checkpoint small that a copy writes during the halt.
	saveEvery = time.Second
)

// hello opens a connection to a copy, and welcome answers it. Both are JSON.
type hello struct {
	meta.MoveID
	Bytes uint64 // the stream's size
}

type welcome struct {
	Index uint64 // what the copy has applied; 0 if it needs a snapshot
	Error string `json:",omitempty"`
	Final bool   `json:",omitempty"` // the error ends the move
}

func send(c *multiraft.CopyConn, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return c.Send(b)
}

func receive(c *multiraft.CopyConn, v any) error {
	b, err := c.Receive()
	if err != nil {
		return err
	}
	return json.Unmarshal(b, v)
}

// sender fills the copy on one node of the target.
type sender struct {
	d     *driver
	node  string
	meter meter

	mu      sync.Mutex
	copy    handover.Copy
	current time.Time // the copy has everything that the stream had applied at this time
	trouble trouble
}

func (s *sender) describe() (handover.Copy, trouble) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.copy
	c.Node, c.Following, c.Lag = s.node, !s.current.IsZero(), time.Since(s.current)
	return c, s.trouble
}

func (s *sender) update(change func()) {
	defer s.d.changed.Wake()
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
}

func (s *sender) run(ctx context.Context) {
	var backoff retry.Backoff
	for {
		err := s.connect(ctx)
		s.update(func() {
			s.current, s.copy.Saved = time.Time{}, 0
			s.trouble.set(fmt.Errorf("the copy on node %s: %w", s.node, err))
			if errors.Is(err, multiraft.ErrOutrun) {
				s.copy.Outruns++
			}
		})
		if !retry.Sleep(ctx, backoff.Next(retryPause, maxPause)) {
			return
		}
	}
}

// connect serves one connection, and returns why it has ended.
func (s *sender) connect(ctx context.Context) error {
	mv := s.d.move
	machine, g := s.d.o.Cluster.Led(mv.StreamID)
	if machine == nil {
		return replication.ErrNotLeader
	}
	tail := g.Tail()
	defer tail.Close()
	dialing, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	conn, err := s.d.o.Gateway.Dial(dialing, gateway.Destination{Cluster: mv.Cluster, Service: copyService, Node: s.node})
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	c := multiraft.NewCopyConn(&metered{conn, &s.meter})
	index, err := s.greet(c, sizeOf(machine))
	if err != nil {
		return err
	}
	switch halt := machine.Move(); {
	case tail.Continues(index), halt.Halted() && index == halt.Index:
	case halt.Halted():
		return errors.New("it needs a snapshot, and the stream is halted")
	default:
		if index, err = s.ship(c, tail); err != nil {
			return err
		}
	}
	s.meter.complete.Store(true)
	return s.follow(ctx, c, tail, machine, index)
}

// ship sends a snapshot. That may take long, so earlier trouble counts again only if it fails.
func (s *sender) ship(c *multiraft.CopyConn, tail *multiraft.Tail) (uint64, error) {
	var earlier trouble
	s.update(func() { earlier, s.trouble = s.trouble, trouble{} })
	s.meter.begin()
	index, err := c.Ship(tail)
	if err != nil {
		s.update(func() { s.trouble = earlier })
	}
	return index, err
}

// greet returns the index that the copy has applied.
func (s *sender) greet(c *multiraft.CopyConn, size uint64) (uint64, error) {
	if err := send(c, hello{s.d.move.MoveID, size}); err != nil {
		return 0, err
	}
	var w welcome
	if err := receive(c, &w); err != nil {
		return 0, err
	}
	if w.Final {
		s.update(func() { s.copy.Refusal = w.Error })
	}
	if w.Error != "" {
		return 0, errors.New(w.Error)
	}
	return w.Index, nil
}

// follow sends the entries above index, one batch for each round trip.
func (s *sender) follow(ctx context.Context, c *multiraft.CopyConn, tail *multiraft.Tail, machine *jetstream.Replicated, index uint64) error {
	var lastSave time.Time
	for wait := time.Duration(0); ctx.Err() == nil; wait = beat {
		entries, more, err := next(ctx, tail, machine, index, wait)
		if err != nil {
			return err
		}
		began, apply := time.Now(), c.Apply
		saves := machine.Move().Halted() || began.Sub(lastSave) >= saveEvery
		if saves {
			apply = c.ApplyAndSave
		}
		saved, err := apply(entries)
		if err != nil {
			return err
		}
		if saves {
			lastSave = time.Now()
		}
		index += uint64(len(entries))
		s.update(func() {
			s.copy.Saved = saved
			if !more {
				s.current = began
			}
			if time.Since(s.current) <= handover.MaxLag {
				s.trouble.set(nil)
			} else {
				s.trouble.set(fmt.Errorf("the copy on node %s stays over %v behind, because its disk or the line is too slow", s.node, handover.MaxLag))
			}
		})
	}
	return ctx.Err()
}

// next waits briefly for the entries that a copy at index may get, and reports whether there are more.
func next(ctx context.Context, tail *multiraft.Tail, machine *jetstream.Replicated, index uint64, wait time.Duration) ([]replication.Entry, bool, error) {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	if s := machine.Move(); s.Halted() && index >= s.Index {
		<-ctx.Done()
		return nil, false, nil
	}
	entries, more, err := tail.After(ctx, index)
	return handover.Sendable(entries, machine.Move()), more, err
}
