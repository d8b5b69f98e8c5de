package link

import (
	"context"
	"errors"
	"net/netip"
	"sync"
	"time"
)

// After an outage each edge has about ten connection attempts under way. A hub that completed a
// handshake for each would fall behind, and the edges would start still more. So a busy hub answers
// with QUIC's Retry packet, which is cheap, and the first attempt that receives any packet cancels
// the others.

// errOvertaken ends an attempt because the hub answered another one first.
var errOvertaken = errors.New("another attempt was faster")

// dialRace tracks the attempts to one target. Only attempts to the same address compete: a name may
// stand for several hubs or routes, and one of them may answer and then stall. The zero value is
// ready to use.
type dialRace struct {
	mu      sync.Mutex
	running map[context.Context]*racer
}

// racer is one connection attempt in a dialRace.
type racer struct {
	addr     netip.AddrPort
	cancel   context.CancelCauseFunc
	answered time.Time // when the hub first answered this attempt; zero: not yet
}

// enter registers a connection attempt, which stays registered until its context ends. It refuses
// the attempt if a handshake with that address is in progress and began less than patience ago.
func (r *dialRace) enter(ctx context.Context, cancel context.CancelCauseFunc, addr netip.AddrPort, patience time.Duration) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.busyLocked(addr, patience) {
		return false
	}
	if r.running == nil {
		r.running = map[context.Context]*racer{}
	}
	r.running[ctx] = &racer{addr: addr, cancel: cancel}
	context.AfterFunc(ctx, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.running, ctx)
	})
	return true
}

// busy reports whether enter would refuse an attempt.
func (r *dialRace) busy(addr netip.AddrPort, patience time.Duration) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.busyLocked(addr, patience)
}

func (r *dialRace) busyLocked(addr netip.AddrPort, patience time.Duration) bool {
	for ctx, a := range r.running {
		if a.addr == addr && ctx.Err() == nil && time.Since(a.answered) < patience {
			return true
		}
	}
	return false
}

// win is called when the hub answers an attempt. It cancels the unanswered attempts to the same
// address, or returns why this attempt has already ended. Later attempts cannot cancel an answered
// one.
func (r *dialRace) win(ctx context.Context) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := context.Cause(ctx); err != nil {
		return err
	}
	winner := r.running[ctx]
	winner.answered = time.Now()
	for _, other := range r.running {
		if other.addr == winner.addr && other.answered.IsZero() {
			other.cancel(errOvertaken)
		}
	}
	return nil
}

// answered reports whether the hub has answered an attempt that is still under way.
func (r *dialRace) answered() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for ctx, a := range r.running {
		if !a.answered.IsZero() && ctx.Err() == nil {
			return true
		}
	}
	return false
}
