package jetstream

import (
	"petiole/internal/jetstream/stream"
	"petiole/storage/wal"
)

// Replica applies records that others have committed, to a store of its own. It
// serves nobody and decides nothing: no client, timer or clock has a say in what it
// holds, and it proposes no records. A stream whose file turns out to be damaged stops,
// rather than come to hold something else than others do.
type Replica struct{ e *Engine }

// OpenReplica opens the store directory of a replica and recovers what it holds.
// Options.Account has no clients.
func OpenReplica(o Options) (*Replica, error) {
	o.replica = true
	e, err := open(o, func(e *Engine) error {
		for _, s := range e.streams.all() {
			s.replica.Machine.Replay(stream.RulesCurrent)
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

// Apply appends committed records to the replica's log and applies them. It returns
// how many the log has taken. With fewer than all there is no room for now, or the
// replica has failed: then it has to be opened again, and goes on behind those.
func (r *Replica) Apply(records []wal.Record) (int, error) {
	n, full := 0, error(nil)
	for n < len(records) && full == nil {
		if full = r.e.order.ProposeEntry(records[n].Group, records[n].Data); full == nil {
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

// OfflineStreams returns the streams that have stopped at damage.
func (r *Replica) OfflineStreams() []OfflineStream { return r.e.OfflineStreams() }

// Close releases the directory. What has not been checkpointed is in the log.
func (r *Replica) Close() error { return r.e.close(false) }
