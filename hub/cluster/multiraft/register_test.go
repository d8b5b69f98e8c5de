package multiraft

import (
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"sync"
	"sync/atomic"
	"syscall"

	"petiole/storage/replication"
)

// state is the test machine's state: a single value, and a hash of all writes to it.
type state struct{ Index, Value, Writes, Digest uint64 }

// outcome is the result of a write. It is sent on the channel that serves as the proposal's tag.
type outcome struct {
	applied bool
	fate    replication.Fate
	before  uint64 // the value that the write replaced
}

var errBroken = errors.New("the register is broken")

// register is the tests' state machine. It also checks that the host calls it only as the interface
// replication.Machine allows.
type register struct {
	c     *cluster
	group ID
	g     *Group

	calls, tags    atomic.Int64
	busy, unsaving atomic.Bool
	unavailable    atomic.Bool
	full           atomic.Bool // no snapshot fits
	installs       atomic.Int64
	hook           atomic.Pointer[func(event string)]

	mu          sync.Mutex
	live, saved state
	broken, off bool // broken: the machine is damaged; off: the power is cut
	term, led   uint64
}

func (r *register) with(fn func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	fn()
}

func (r *register) state() (s state) { r.with(func() { s = r.live }); return s }

func (r *register) serving() (term uint64) { r.with(func() { term = r.term }); return term }

func (r *register) on(hook func(event string)) { r.hook.Store(&hook) }

func (r *register) event(name string) {
	if hook := r.hook.Load(); hook != nil {
		(*hook)(name)
	}
}

// serial runs one of the state machine's methods that the host must never call concurrently, and
// checks that it does not.
func (r *register) serial(name string, fn func()) {
	if r.calls.Add(1) != 1 {
		r.c.t.Errorf("%s overlaps another call", name)
	}
	defer r.calls.Add(-1)
	r.event(name)
	r.with(fn)
}

func (r *register) Applied() (index uint64, err error) {
	r.with(func() {
		if index = r.live.Index; r.broken {
			err = errBroken
		}
	})
	return index, err
}

func (r *register) Apply(entries []replication.Entry) (err error) {
	r.serial("apply", func() {
		if r.unavailable.Load() {
			for _, e := range entries {
				for _, tag := range e.Tags {
					r.answer(tag, outcome{fate: replication.Unknown})
				}
			}
			err = replication.ErrUnavailable
			return
		}
		if r.broken {
			err = errBroken
		}
		for _, e := range entries {
			if e.Index <= r.live.Index {
				r.c.t.Errorf("entry %d came after entry %d", e.Index, r.live.Index)
			}
			for i, cmd := range e.Commands {
				if e.Tags != nil {
					r.answer(e.Tags[i], outcome{!r.broken, replication.Unknown, r.live.Value})
				}
				sum := crc32.Update(uint32(r.live.Digest), castagnoli, cmd)
				r.live = state{e.Index, binary.LittleEndian.Uint64(cmd), r.live.Writes + 1, uint64(sum)}
			}
			r.c.witness(r.group, e.Index, r.live)
		}
	})
	return err
}

func (r *register) answer(tag any, o outcome) {
	if tag != nil {
		r.tags.Add(-1)
		tag.(chan outcome) <- o
	}
}

func (r *register) Busy() bool { return r.busy.Load() }

func (r *register) Lose(tag any, fate replication.Fate) {
	r.serial("lose", func() { r.answer(tag, outcome{fate: fate}) })
}

func (r *register) Lead(term uint64) {
	r.serial("lead", func() {
		if r.term != 0 || term <= r.led {
			r.c.t.Errorf("Lead(%d) while serving %d, after %d", term, r.term, r.led)
		}
		r.term, r.led = term, term
	})
}

func (r *register) Follow() { r.serial("follow", func() { r.term = 0 }) }

func (r *register) Saved() (index uint64) { r.with(func() { index = r.saved.Index }); return index }

func (r *register) Save() (err error) {
	r.with(func() {
		if r.off || r.broken || r.unsaving.Load() {
			err = errBroken
		} else {
			r.saved = r.live
		}
	})
	return err
}

func (r *register) Size() int64 { return r.c.stateSize.Load() }

func (*register) Received() (done, total int64) { return 0, 0 }

func (r *register) Ship(_ context.Context, w io.ReadWriter) (uint64, error) {
	s := r.state()
	r.event("ship")
	return s.Index, binary.Write(w, binary.LittleEndian, s)
}

func (r *register) Receive(_ context.Context, from io.ReadWriter) (replication.Snapshot, error) {
	s := &snapshot{r: r}
	r.event("receive")
	if r.full.Load() {
		return nil, syscall.ENOSPC
	}
	return s, binary.Read(from, binary.LittleEndian, &s.state)
}

type snapshot struct {
	r     *register
	state state
}

func (s *snapshot) Index() uint64  { return s.state.Index }
func (s *snapshot) Discard() error { return nil }

func (s *snapshot) Install() (err error) {
	r := s.r
	r.serial("install", func() {
		if r.term != 0 {
			r.c.t.Error("Install came before Follow")
		}
		if r.off {
			err = errBroken
			return
		}
		r.live, r.saved, r.broken = s.state, s.state, false
		r.installs.Add(1)
	})
	r.event("installed")
	return err
}

// propose proposes a write of at least 8 bytes.
func (r *register) propose(class replication.Class, value uint64, size int) (chan outcome, error) {
	tag := make(chan outcome, 2)
	r.tags.Add(1)
	err := r.g.Propose(r.serving(), class, tag, binary.LittleEndian.AppendUint64(nil, value), make([]byte, size-8))
	if err != nil {
		r.tags.Add(-1)
	} else if class != replication.Lazy {
		r.g.h.Kick()
	}
	return tag, err
}

func (r *register) read() (value uint64, err error) {
	done := make(chan error, 1)
	r.g.Read(func(err error) {
		value = r.state().Value
		done <- err
	})
	err = <-done
	return value, err
}
