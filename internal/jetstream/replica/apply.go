package replica

import (
	"time"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/loss"
	"petiole/internal/jetstream/stream"
	"petiole/storage"
	"petiole/storage/wal"
)

// Applied returns the last record applied.
func (r *Replica) Applied() storage.LSN {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.applied
}

// Begin sets the applied LSN to that of the record that created the stream. The log keeps that
// record until the stream's first checkpoint.
func (r *Replica) Begin(lsn storage.LSN) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.Memory || r.applied >= lsn {
		return
	}
	r.applied = lsn
	if r.dirtyFrom == 0 {
		r.dirtyFrom = lsn
	}
}

// SkipLocked counts a committed record as applied, without its effect.
func (r *Replica) SkipLocked(lsn storage.LSN) {
	r.applied = lsn
	if r.dirtyFrom == 0 {
		r.dirtyFrom = lsn
	}
}

// ApplyLocked applies a committed record. It writes the outcome to res because a Result is too
// large to return for every message. After applying a batch of records, call MeasureLocked once.
func (r *Replica) ApplyLocked(rec *wal.Record, res *stream.Result) error {
	r.SkipLocked(rec.LSN)
	err := r.execute(rec.Data, res)
	if err == nil && r.env.Strict {
		err = r.Damage()
	}
	if err != nil {
		r.torn = true
	}
	return err
}

// ExecuteLocked applies a command that is not in the log, so the applied LSN does not change. It is
// used for memory streams, and for consumers whose state is not written to the log.
func (r *Replica) ExecuteLocked(cmd []byte) (res stream.Result, err error) {
	err = r.execute(cmd, &res)
	return res, err
}

func (r *Replica) execute(cmd []byte, res *stream.Result) error {
	defer r.Consumers.matches.reconcile(r.Store)
	if kind := command.KindOf(cmd); command.IsConsumer(kind) {
		refused, err := r.Consumers.apply(cmd)
		*res = stream.Result{Kind: kind, Refused: refused}
		return err
	}
	if command.KindOf(cmd) == command.KindMove {
		return r.executeMove(cmd, res)
	}
	if command.IsSession(command.KindOf(cmd)) {
		return r.executeSession(cmd, res)
	}
	*res = r.Machine.Apply(cmd)
	if res.Fatal != nil {
		return res.Fatal
	}
	r.countTurnedAway(cmd, res)
	if err := r.propagate(cmd, res); err != nil || r.Sessions == nil {
		return err
	}
	return r.notifySessions(cmd, res)
}

// propagate carries out the effects that a stream command has outside the stream's state machine,
// for example on the consumers.
func (r *Replica) propagate(cmd []byte, res *stream.Result) error {
	switch res.Kind {
	case command.KindPublish, command.KindFast, command.KindProduced, command.KindBatch:
		if res.Seq != 0 && !res.Duplicate && r.Consumers.dropsAfterStore() {
			return r.Consumers.dropUnwanted(res.Seq-res.Before, res.Seq)
		}
	case command.KindIngest, command.KindAnnotated, command.KindArrived, command.KindNested:
		if res.Seq != 0 && r.Consumers.dropsAfterStore() {
			return r.Consumers.dropUnwanted(res.Seq, r.Store.State().Last)
		}
	case command.KindCopy:
		if at, _ := command.Time(cmd); res.Skipped.First != 0 && res.Skipped.First <= res.Skipped.Last {
			r.noteSkipped(res.Skipped, time.Unix(0, at))
		}
		if r.env.Trim != nil && r.Config().IsImport() { // an import may take the reserve, and no delivery need follow
			r.env.Trim()
		}
	case command.KindDeleteMsg:
		if c, err := command.DecodeDeletion(cmd); err == nil && !r.Memory {
			r.erasures.Apply(c, res.Removed > 0, r.applied)
		}
	case command.KindSetConfig:
		return r.reconfigure()
	case command.KindLost:
		var c command.Lost
		if res.Removed > 0 && c.Decode(cmd) == nil {
			r.addLost(storage.Span{First: c.Seq, Last: c.Seq}, time.Unix(0, c.Time))
		}
	case command.KindLoad:
		r.lineage.Store(r.Machine.Lineage())
		var c command.Load
		if res.Refused == nil && command.Messages(cmd) == 0 && c.Decode(cmd) == nil && c.State != nil && c.State.Damaged > 0 {
			r.lost.Inherit(loss.Total{Msgs: min(c.State.Damaged, r.Store.State().Last), Time: min(c.State.DamagedTime, c.Time)})
		}
	case command.KindSkip:
		r.missing.Settle()
		r.unsettled.Store(false)
		var c command.Skip
		if res.Skipped.First <= res.Skipped.Last && c.Decode(cmd) == nil {
			r.noteSkipped(res.Skipped, time.Unix(0, c.Time))
		}
	case command.KindSweep:
		var c command.Sweep
		if c.Decode(cmd) == nil {
			return r.Consumers.sweepSlice(c.Max)
		}
	case command.KindRules:
		r.saveRules()
	case command.KindHold:
		if r.env.Trim != nil && res.Released.Last != 0 {
			r.env.Trim()
		}
		return r.Consumers.release(res.Released)
	case command.KindExpire:
		if res.Released.Last != 0 {
			return r.Consumers.release(res.Released)
		}
	}
	return nil
}

// reconfigure passes the machine's new configuration to the consumers and the catalog.
func (r *Replica) reconfigure() error {
	old := r.Config()
	r.publishConfig()
	for _, c := range r.Consumers.byName {
		c.Machine.StreamUpdated()
	}
	if old.Retention != r.Config().Retention {
		if err := r.Consumers.beginSweep(); err != nil {
			return err
		}
	}
	if known, ok := r.env.Catalog.Record(uint64(r.Group)); ok {
		rec := *known
		rec.Config = *r.Config()
		r.env.Catalog.Put(&rec, 0)
		r.env.CatalogChanged()
	}
	return nil
}

// MeasureLocked updates the usage and memtable size totals, and returns the store's state.
func (r *Replica) MeasureLocked() storage.State {
	st := r.Store.State()
	r.usage.set(st.Bytes)
	r.measure()
	return st
}

func (r *Replica) measure() { r.table.Set(r.Store.TableBytes()) }
