package jetstream

import (
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/filestore"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/repair"
	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/service"
	"petiole/internal/jetstream/space"
	"petiole/storage"
	"petiole/storage/msgstore"
)

// A local stream becomes a replica in four steps:
//
//	1. The service ends, and its proposals are applied and answered.
//	2. A fence holds back later records of the local log from the stream.
//	3. A checkpoint writes the replica identity to the store. From here on a restart finds a replica.
//	4. The store is reopened as a replica, and the catalog and the local log record the change.
//
// A memory stream is copied to a file in step 3, and is a replica once the catalog is saved.

// memoryStart is the Raft index at which a memory stream starts when it is converted to a
// replicated stream. Index 1 cannot be used, because a replica at that index is taken to be empty.
const memoryStart = 2

func (p *placer) replicate(s *Stream) (*Replicated, error) {
	id := s.replica.ID
	defer p.names.lock(id)()
	if r := p.find(id); r != nil && r.Spec().UID == s.Spec().UID {
		return p.listed(r)
	}
	if err := p.prepare(s); err != nil {
		return nil, err
	}
	if err := p.quiesce(s); err != nil {
		return nil, err
	}
	rec, err := p.mark(s)
	if err != nil {
		p.applier.releaseFence(s, proposal.Unknown) // the outcome is unknown, because a restart may still replay the records that were held back
		return nil, fmt.Errorf("replicating stream %q: %w", id, err)
	}
	if !p.applier.handOver(s, rec) {
		p.applier.releaseFence(s, proposal.Unknown)
		return nil, p.admin.interruption(s)
	}
	_ = s.replica.BetweenCheckpoints(storage.Store.Close) // the error does not matter: closing writes nothing
	r := p.newReplicated(rec)
	g := r.open(rec, false)
	g.time.Observe(p.clock.Aged(p.clock.Now())) // so far the messages have aged by this node's clock, so the replica's clock continues from it
	p.add(r, g)
	p.applier.releaseFence(s, proposal.NotTaken)
	if _, err := p.listed(r); err != nil {
		return nil, err
	}
	// Write a deletion of the unreplicated stream to the local log. Otherwise, if the replica is
	// removed later and meta.db is lost, a replay could bring the unreplicated stream back.
	_ = p.order.ProposeLazy(storage.MetaGroup, nil, (&command.StreamDelete{Group: rec.Group}).AppendTo(nil))
	return r, nil
}

// prepare does the slow parts of a conversion to a replica, and detects likely failures, while the
// stream still serves clients.
func (p *placer) prepare(s *Stream) error {
	r := s.replica
	switch {
	case p.life.Stopping() || !p.applier.whileOnline(r, func(*Stream) {}):
		return p.admin.interruption(s)
	case r.Repairing() || r.Unsettled():
		return api.ErrStreamOfflineReason.With("err", repair.RetryText)
	case p.space.Full.Load():
		return api.ErrInsufficientResources
	case !r.Memory:
		return errors.Join(p.save(r), p.saveCatalog())
	}
	if free, err := p.space.Free(); err == nil && free < 2*int64(s.State().Bytes)+space.LowWater {
		return api.ErrInsufficientResources
	}
	return nil
}

// quiesce stops serving the stream, waits until its proposals are applied, and holds back its later
// log records. These are steps 1 and 2 of the conversion to a replica.
func (p *placer) quiesce(s *Stream) (err error) {
	s.withdraw()
	s.endService(func(svc *service.Service) {
		err = s.replica.Consumers.Keep()
		svc.ResignLocked()
	})
	s.stop()
	if err := errors.Join(err, p.order.Commit()); err != nil {
		return err
	}
	if !p.applier.whileOnline(s.replica, func(s *Stream) { s.fence = new(fence) }) {
		return p.admin.interruption(s)
	}
	return nil
}

// mark writes a catalog.ReplicaIdentity to the stream's store, so that a restart treats the stream
// as replicated. It returns the replica's catalog record. This is step 3 of the conversion to a
// replica.
func (p *placer) mark(s *Stream) (*catalog.Record, error) {
	r, spec := s.replica, s.Spec()
	rec := spec.record()
	rec.Group, rec.Replicated = uint64(r.Group), true
	m := &catalog.ReplicaIdentity{UID: rec.UID, Created: rec.Created}
	if steady, then := r.Machine.Window(); steady != 0 { // no lock is needed: no record is applied to the stream any more
		aged := p.clock.Aged(p.clock.Now())
		m.Steady = time.Duration(steady-aged) + p.clock.Since(then, aged)
	}
	r.SetIdentity(m)
	if r.Memory {
		return rec, p.writeFile(r)
	}
	for range 2 { // checkpoint twice: the first call may only complete an earlier checkpoint, which lacks the latest changes
		if err := p.save(r); err != nil || !r.Unsaved() {
			return rec, err
		}
	}
	return nil, p.unsaved(r)
}

// writeFile copies a memory stream to a file in its directory.
func (p *placer) writeFile(r *replica.Replica) error {
	if err := filestore.RemoveDir(p.o.FS, p.dir.Stream(r.Group)); err != nil { // remove any files that an earlier attempt has left
		return p.fatal(err)
	}
	from, to := io.Pipe()
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { to.CloseWithError(replica.ShipMemory(p.life.Context(), to, r, memoryStart)) })
	return errors.Join(p.stores.receive(p.life.Context(), from, r.Group, msgstore.ReceiveOptions{}), from.Close())
}
