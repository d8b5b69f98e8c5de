//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

const registerStream, registerSubject = "REGISTER", "register"

// register models a shared variable for the linearizability check: a subject whose value is its
// last sequence. Clients read it, and advance it by compare-and-set.
type register struct {
	clock atomic.Int64 // a logical clock that timestamps the start and the end of each operation

	mu      sync.Mutex
	history []porcupine.Operation
	unknown map[string]porcupine.Operation // writes whose outcome is unknown because no definite response came, by message ID
}

// observation is an operation with its result.
type observation struct {
	write, refused bool
	seq            uint64 // the sequence that was read, or that the write expected
}

var registerModel = porcupine.Model{
	Init: func() any { return uint64(0) },
	Step: func(state, input, _ any) (bool, any) {
		seq, o := state.(uint64), input.(observation)
		switch {
		case o.refused:
			return seq != o.seq, seq
		case o.write:
			return seq == o.seq, seq + 1
		}
		return seq == o.seq, seq
	},
}

func (r *register) create(ctx context.Context, c *rig.Cluster) error {
	r.unknown = map[string]porcupine.Operation{}
	return c.CreateStream(ctx, registerStream, registerSubject)
}

// step reads the register and tries to advance it.
func (r *register) step(ctx context.Context, js jetstream.JetStream, client int) error {
	read := porcupine.Operation{ClientId: client, Call: r.clock.Add(1)}
	s, err := js.Stream(ctx, registerStream)
	if err != nil {
		return err
	}
	seq := s.CachedInfo().State.LastSeq
	read.Input, read.Return = observation{seq: seq}, r.clock.Add(1)

	write := porcupine.Operation{ClientId: client, Call: r.clock.Add(1)}
	id := fmt.Sprint(write.Call)
	_, err = js.PublishMsg(ctx, &nats.Msg{Subject: registerSubject, Header: nats.Header{rig.AttemptHeader: {id}}},
		jetstream.WithExpectLastSequencePerSubject(seq), jetstream.WithRetryAttempts(0))
	refusal, ok := errors.AsType[*jetstream.APIError](err)
	refused := ok && refusal.ErrorCode == jetstream.JSErrCodeStreamWrongLastSequence
	write.Input, write.Return = observation{write: true, refused: refused, seq: seq}, r.clock.Add(1)

	r.mu.Lock()
	defer r.mu.Unlock()
	r.history = append(r.history, read)
	if err != nil && !refused {
		r.unknown[id] = write
		return err
	}
	r.history = append(r.history, write)
	return nil
}

// check verifies that the recorded operations are linearizable, and returns their number. It reads
// the stream to learn which of the unanswered writes took effect.
func (r *register) check(ctx context.Context, c *rig.Cluster) (int, error) {
	held, err := c.Read(ctx, registerStream)
	if err != nil {
		return 0, err
	}
	now := r.clock.Add(1)
	for _, h := range held {
		if write, ok := r.unknown[h.Attempt]; ok {
			write.Return = now
			r.history = append(r.history, write)
		}
	}
	r.history = append(r.history, porcupine.Operation{Input: observation{seq: uint64(len(held))}, Call: now + 1, Return: now + 2})
	if result := porcupine.CheckOperationsTimeout(registerModel, r.history, 5*time.Minute); result != porcupine.Ok {
		return 0, fmt.Errorf("the register's %d operations are not shown linearizable: %s", len(r.history), result)
	}
	return len(r.history), nil
}
