package jetstream

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"petiole/internal/jetstream/checkpointer"
	"petiole/internal/jetstream/compaction"
	"petiole/internal/jetstream/erasure"
	"petiole/internal/jetstream/filestore"
	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/space"
	"petiole/storage"
)

// maintenance connects the checkpointer, the compactor and the eraser to the replicas, and decides
// which log records must be kept.
type maintenance struct {
	*resources
	streams    *streamSet
	stores     *stores
	repairer   *repairer
	compacting compactionLock
}

// replicas yields the replica of each online stream, converted to the interface S by the function
// as.
func replicas[S any](set *streamSet, as func(*replica.Replica) S) iter.Seq[S] {
	return func(yield func(S) bool) {
		for _, s := range set.all() {
			if !yield(as(s.replica)) {
				return
			}
		}
	}
}

// Size implements [checkpointer.Log].
func (m *maintenance) Size() int64 { return m.journal.Size() }

// Oldest implements [checkpointer.Log].
func (m *maintenance) Oldest() storage.LSN { return m.journal.Oldest() }

// Trim recycles the log records that neither a stream nor the catalog needs. If the log is over its
// size budget and unsaved catalog changes need its oldest records, Trim saves the catalog first,
// instead of waiting for the housekeeper to do so.
func (m *maintenance) Trim() error {
	if held := m.catalog.Holds(); held != 0 && m.Size() > m.o.WALBudget && held == m.neededFrom() {
		if err := m.saveCatalog(); err != nil && !space.IsFull(err) {
			return err
		}
	}
	return m.journal.Trim(m.neededFrom)
}

// saveCatalog saves the catalog, and wakes the housekeeper to remove the files of deleted streams.
func (m *maintenance) saveCatalog() error {
	err := m.stores.saveCatalog()
	if err == nil {
		m.housekeeping.Wake()
	}
	return err
}

// neededFrom returns the LSN of the oldest record that has to stay in the log.
func (m *maintenance) neededFrom() storage.LSN {
	below := m.journal.Applied() + 1
	streams, offline := m.streams.snapshot()
	for _, s := range streams {
		below = storage.Earlier(below, s.replica.Holds())
	}
	for _, d := range offline {
		below = storage.Earlier(below, d.Holds())
	}
	// Ask the catalog last. When a stream is deleted, the catalog becomes responsible for keeping
	// the stream's log records. So even if a stream is deleted during this call, its records are
	// accounted for.
	return storage.Earlier(below, m.catalog.Holds())
}

func (m *maintenance) newCheckpointer() *checkpointer.Checkpointer {
	return checkpointer.New(checkpointer.Options{
		Budget:  checkpointer.Budget{Log: m.o.WALBudget, Tables: m.o.TableBudget},
		Streams: replicas(m.streams, func(r *replica.Replica) checkpointer.Stream { return r }),
		Count:   m.streams.len,
		Log:     m,
		Space:   m.space,
		Settle: func(k checkpointer.Stream, err error) error {
			r := k.(*replica.Replica)
			if err := m.repairer.contain(r, err); err != nil {
				return fmt.Errorf("stream %q: %w", r.ID.Name, err)
			}
			return nil
		},
		Kick:            m.kick,
		WakeHousekeeper: m.housekeeping.Wake,
		Grown:           m.trimming.Wake,
		Done:            m.life.Done(), Broken: m.life.Broken(),
	})
}

// checkpointAll checkpoints every stream and trims the log.
func (m *maintenance) checkpointAll() error {
	if err := m.stores.removeDeleted(); err != nil {
		return err
	}
	for _, s := range m.streams.all() {
		if err := m.checkpointer.Checkpoint(s.replica); err != nil {
			return err
		}
	}
	return m.Trim()
}

// checkpointDraft checkpoints a new stream before its file is first synced, if too many files are
// open. The file will then have to be closed, which needs a checkpoint anyway, and a checkpoint is
// cheaper now because it needs fewer syncs.
func (m *maintenance) checkpointDraft(d draft) error {
	s := m.streams.get(d.id)
	if s == nil || s.replica.File() != d.file || s.replica.Repairing() || m.files.Open() <= m.o.MaxOpenStores {
		return nil
	}
	return m.checkpointer.Checkpoint(s.replica)
}

// checkpointAndClose checkpoints a stream and closes its file, unless the file is in use.
func (m *maintenance) checkpointAndClose(s *Stream) (closed bool, err error) {
	if err := m.checkpointer.Checkpoint(s.replica); err != nil {
		return false, err
	}
	if closed, err = s.replica.CloseIdle(); err != nil {
		return false, fmt.Errorf("closing the files of stream %q: %w", s.Name(), err)
	}
	return closed, nil
}

// lastCheckpoints checkpoints all streams before a clean stop.
func (m *maintenance) lastCheckpoints() error {
	list := slices.Collect(maps.Values(m.streams.all()))
	return syncTogether(m.o.syncsAtOnce(), len(list), func(i int) error {
		_, err := m.checkpointAndClose(list[i])
		if !errors.Is(err, storage.ErrFailed) {
			list[i].replica.RecordBounds()
		}
		return err
	})
}

// compact compacts the streams' files and periodically checks them for damage, until the engine
// ends or fails.
func (m *maintenance) compact() error {
	ctx, cancel := context.WithCancel(m.life.Context())
	defer cancel()
	go func() {
		select {
		case <-m.life.Broken():
			cancel()
		case <-ctx.Done():
		}
	}()
	c := compaction.New(compaction.Options{
		Every: m.o.compactEvery, ScrubFirst: m.o.scrubFirst,
		Streams: replicas(m.streams, func(r *replica.Replica) compaction.Stream { return replica.Compactable{Replica: r} }),
		Serves: func(k compaction.Stream) bool {
			r := k.(replica.Compactable).Replica
			s := m.streams.get(r.ID)
			return s != nil && s.replica == r
		},
		Settle: func(k compaction.Stream, err error) error {
			return m.repairer.contain(k.(replica.Compactable).Replica, err)
		},
		Damaged: (*filestore.Store).Report,
		Turn:    m.compacting.background,
		Log:     m.log,
	})
	return c.Run(ctx)
}

// newEraser returns the eraser. The log must be open.
func (m *maintenance) newEraser(replicated iter.Seq[erasure.Replica], replicaLog func() erasure.ReplicaLog) *erasure.Eraser {
	local := func(yield func(erasure.Stream) bool) {
		for _, s := range m.streams.all() {
			if !s.Replicated() && !yield(replica.Erasable{Replica: s.replica}) {
				return
			}
		}
	}
	return erasure.New(erasure.Options{
		After:      m.o.eraseAfter,
		Streams:    local,
		Replicas:   replicated,
		Orphans:    m.catalog,
		ReplicaLog: replicaLog,
		Applied:    m.journal.Applied,
		Log:        m.journal.Segments(),
		Trim:       m.Trim,
		Checkpoint: func(k erasure.Stream) error { return m.checkpointer.Checkpoint(k.(replica.Erasable).Replica) },
		SaveList:   m.saveCatalog,
		Logger:     m.log,
	})
}

// syncsAtOnce returns how many files are synced in parallel. The operating system merges their
// flushes, but each checkpoint needs a descriptor in addition to the open files.
func (o *Options) syncsAtOnce() int { return min(max(o.MaxOpenStores/8, 1), 16) }

// syncTogether calls fn, which syncs files, for i from 0 to n-1, on at most atOnce goroutines. It
// stops when the storage fails.
func syncTogether(atOnce, n int, fn func(i int) error) error {
	errs := make([]error, n)
	var failed atomic.Bool
	inParallel(atOnce, n, func(i int) {
		if failed.Load() {
			return
		}
		errs[i] = fn(i)
		if errors.Is(errs[i], storage.ErrFailed) {
			failed.Store(true)
		}
	})
	return errors.Join(errs...)
}

// inParallel calls fn for i from 0 to n-1, on at most atOnce goroutines.
func inParallel(atOnce, n int, fn func(i int)) {
	next := make(chan int, n)
	for i := range n {
		next <- i
	}
	close(next)
	var wg sync.WaitGroup
	for range min(atOnce, n) {
		wg.Go(func() {
			for i := range next {
				fn(i)
			}
		})
	}
	wg.Wait()
}
