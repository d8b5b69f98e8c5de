package jetstream

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/ordering"
	"petiole/internal/jetstream/origin"
	"petiole/storage/metadb"
)

// A cluster that continues a stream from one replica may give up its latest messages. For its copies and
// its origins that is a restore. Only the surviving node knows of it, and any node may lead later. So the
// survivor begins its first term with a record of the recovery.

func recoveryKey(uid [16]byte) string { return fmt.Sprintf("recovering/%x", uid) }

// MarkRecovering notes that a stream is about to continue from this node's copy, which may lack
// acknowledged messages. The mark lasts until this node has led the stream.
func (e *Engine) MarkRecovering(uid [16]byte) error {
	return e.space.With(func() error { return e.meta.Put(restoresBucket, metadb.KV{Key: recoveryKey(uid), Value: []byte{}}) })
}

// recordRecovery proposes the records of a marked recovery. The caller holds the lock, and has not
// started the service yet.
func (r *Replicated) recordRecovery(s *Stream, order *ordering.Term) {
	env, key := r.env, recoveryKey(s.replica.UID)
	if _, err := env.meta.Get(restoresBucket, key); err != nil {
		return
	}
	if err := proposeRecovery(s, order, r.member.clock.Load().Now().UnixNano()); err != nil {
		env.log.Warn("a recovery cannot be recorded; create the stream's mirrors and sources on nats-server again, and compare it with its own origins",
			"stream", r.id.String(), "err", err)
	}
	env.life.Go(func() {
		if order.Commit() == nil {
			_ = env.meta.Put(restoresBucket, metadb.KV{Key: key}) // if the mark stays, a later term records a recovery that has lost nothing
		}
	})
}

func proposeRecovery(s *Stream, order *ordering.Term, now int64) error {
	r := s.replica
	l := *r.Machine.Lineage()
	kept := l.Recoveries[max(len(l.Recoveries)+1-maxStoreRestores, 0):]
	l.Recoveries = append(slices.Clip(kept), command.Recovery{ID: rand.Uint64() | origin.StoreRestore, Last: r.Store.State().Last})
	l.Steps = r.Machine.Copies().Steps()
	state := &command.LoadedState{Lineage: &l}
	if err := order.ProposeLazy(r.Group, nil, state.AppendTo((&command.Load{Time: now, Steady: now}).AppendHead(nil, 0))); err != nil {
		return err
	}
	r.AnticipateLineage(&l)
	for _, c := range s.detachedCopiesLocked() {
		cfg, err := json.Marshal(c.cfg)
		if err != nil {
			return err
		}
		update := command.ConsumerCreate{Name: c.cfg.Durable, Created: c.created.UnixNano(), Config: cfg}
		if err := order.ProposeLazy(r.Group, nil, update.Append(nil)); err != nil {
			return err
		}
	}
	return nil
}
