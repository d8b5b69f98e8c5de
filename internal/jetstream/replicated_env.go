package jetstream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"syscall"
	"time"

	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/erasure"
	"petiole/internal/jetstream/replica"
	"petiole/internal/nats/access/accounts"
	"petiole/storage"
)

// replicatedEnv lists the node's replicated streams and holds what they share.
type replicatedEnv struct {
	*resources
	streams *streamSet
	stores  *stores
	factory *streamEnv
	names   nameLocks

	mu   sync.Mutex // guards byID
	byID map[accounts.StreamID]*Replicated
}

// newReplicated returns a replica whose files are not opened yet.
func (env *replicatedEnv) newReplicated(rec *catalog.Record) *Replicated {
	r := &Replicated{env: env, id: rec.ID()}
	r.member.key = storage.GroupID(rec.Group)
	r.member.clock.Store(env.clock)
	return r
}

// add registers a replica with g as its first set of files.
func (env *replicatedEnv) add(r *Replicated, g *generation) {
	r.activate(g)
	env.mu.Lock()
	defer env.mu.Unlock()
	env.byID[r.id] = r
}

func (env *replicatedEnv) find(id accounts.StreamID) *Replicated {
	env.mu.Lock()
	defer env.mu.Unlock()
	return env.byID[id]
}

func (env *replicatedEnv) forget(id accounts.StreamID) {
	env.streams.reserve(id, false)
	env.mu.Lock()
	defer env.mu.Unlock()
	delete(env.byID, id)
}

func (env *replicatedEnv) all() []*Replicated {
	env.mu.Lock()
	defer env.mu.Unlock()
	return slices.SortedFunc(maps.Values(env.byID), func(a, b *Replicated) int { return a.id.Compare(b.id) })
}

// saveCatalog makes the catalog's list of replicas durable. No log records changes to that list, so
// an unsaved change would be lost in a crash.
func (env *replicatedEnv) saveCatalog() error {
	defer env.housekeeping.Wake() // the housekeeper removes replaced files, or retries a failed save
	return env.space.With(env.stores.saveCatalog)
}

// save checkpoints everything that a replica has applied, or returns why it cannot.
func (env *replicatedEnv) save(r *replica.Replica) error {
	target := r.Applied()
	for range 2 { // checkpoint twice: the first call may only complete an earlier checkpoint, which lacks the latest changes
		if err := env.checkpointer.Checkpoint(r); err != nil {
			return env.fatal(err)
		}
		if r.Store.Applied() >= target {
			return nil
		}
	}
	return cmp.Or(r.Damage(), env.unsaved(r))
}

// unsaved is the error for a checkpoint that had to be postponed.
func (env *replicatedEnv) unsaved(r *replica.Replica) error {
	if env.space.Full.Load() {
		return fmt.Errorf("stream %q cannot be checkpointed: %w", r.ID, syscall.ENOSPC)
	}
	return fmt.Errorf("stream %q cannot be checkpointed now; see the server's log", r.ID)
}

// erasable adapts a replicated stream to the interface of package erasure, which overwrites deleted
// messages on disk.
type erasable struct {
	replica.Erasable
	owner *Replicated
}

func (e erasable) Save() error { return e.owner.env.save(e.Replica) }

func (e erasable) EraseLog(ctx context.Context, upTo storage.LSN) error {
	log := e.owner.member.attached()
	if log == nil {
		return errors.New("its group has not started")
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute) // a stalled Raft group must not block the erasures of other streams
	defer cancel()
	return log.Erase(ctx, uint64(upTo))
}

// erasables yields the healthy replicas.
func (env *replicatedEnv) erasables(yield func(erasure.Replica) bool) {
	for _, r := range env.all() {
		if s := r.Stream(); s != nil && !yield(erasable{replica.Erasable{Replica: s.replica}, r}) {
			return
		}
	}
}

// nameLocks serializes the creation, replacement and removal of streams with the same name.
// Operations on different names run in parallel, and so can share disk syncs.
type nameLocks struct{ held sync.Map }

func (l *nameLocks) lock(id accounts.StreamID) (unlock func()) {
	mine := make(chan struct{})
	for {
		other, taken := l.held.LoadOrStore(id, mine)
		if !taken {
			return func() {
				l.held.Delete(id)
				close(mine)
			}
		}
		<-other.(chan struct{})
	}
}
