package jetstream

import (
	"petiole/internal/jetstream/stream"
	"petiole/storage/wal"
)

// Replica has a store of its own, to which it applies records that were committed elsewhere. It
// serves no clients and proposes no records, so no client, timer or clock affects its state. A
// stream whose file is damaged stops and is not repaired, because a repair could make it differ
// from the same stream in other stores.
type Replica struct{ e *Engine }

// OpenReplica opens and recovers the store directory of a replica. Options.Account must have no
// clients.
func OpenReplica(o Options) (*Replica, error) {
	o.replica = true
	e, err := open(o, func(e *Engine) error {
		for _, s := range e.streams.all() {
			s.replica.Machine.SetRules(stream.RulesCurrent)
		}
		e.life.Run(e.checkpointer.Run)
		e.life.Run(e.housekeeper.run)
		return nil
	})
	if err != nil {
		return nil, err
	}
	return &Replica{e}, nil
}

// Apply appends committed records to the replica's log and applies them. It returns how many
// records the log has accepted. If that is not all of them, either the disk is full or the replica
// has failed. A failed replica must be reopened, and then continues after the accepted records.
func (r *Replica) Apply(records []wal.Record) (int, error) {
	n, full := 0, error(nil)
	for n < len(records) && full == nil {
		full = r.e.order.ProposeEntry(records[n].Group, records[n].Data)
		if full == nil {
			n++
		}
	}
	err := r.e.order.Commit()
	if failure := r.e.life.Err(); failure != nil {
		err = failure
	}
	if err == nil {
		err = full
	}
	return n, err
}

// Checkpoint writes everything applied so far to the streams' stores.
func (r *Replica) Checkpoint() error { return r.e.Checkpoint() }

// OfflineStreams returns the streams that have stopped because of damage.
func (r *Replica) OfflineStreams() []OfflineStream { return r.e.OfflineStreams() }

// Close releases the directory without a checkpoint. The log keeps the changes since the last one.
func (r *Replica) Close() error { return r.e.close(false) }
