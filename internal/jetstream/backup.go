package jetstream

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"sync"

	"petiole/internal/compat/natsformat"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/imports"
	"petiole/internal/jetstream/requests"
	"petiole/storage"
)

const (
	// A backup reads backupBytes or backupMsgs at a time, and holds nothing of the stream while its
	// client reads them.
	backupBytes = 1 << 20
	backupMsgs  = 4096
	// A backup gives up on a bucket whose new values exceed catchUpBytes plus catchUpFactor times its
	// size before the backup has caught up.
	catchUpBytes  = 64 << 20
	catchUpFactor = 4
)

var (
	errBackupGone   = errors.New("the stream was deleted, repaired or moved during the backup: try again")
	errBackupBehind = errors.New("the stream replaces its messages faster than the client reads them: use a faster connection, or slow down the publishers")
)

// backup writes a stream in the format that nats-server restores, while the stream serves. It has
// the consumers as they were at its beginning, and the messages of that moment that still exist
// when it reaches them.
type backup struct {
	streams   *streamSet
	s         *Stream
	state     storage.State
	copied    uint64 // see natsformat.State.CopiedThrough
	consumers []natsformat.Consumer
	// exports has the edges' positions at the backup's last sequence. With earlier ones the edges
	// would send messages twice after a restore, and with later ones they would skip some.
	exports []command.LoadedExport
	// other has the rest of the state at that sequence.
	other *command.LoadedState

	next  uint64 // the sequence to read next
	batch []storage.Message
}

// beginBackup takes the state of a stream, with every change that was proposed before the call.
func beginBackup(streams *streamSet, s *Stream, withConsumers bool) (*backup, error) {
	if err := imports.Missing(s.replica, 0); err != nil {
		return nil, err
	}
	if !s.Replicated() {
		if err := s.env.order.Commit(); err != nil {
			return nil, err
		}
	}
	if err := s.Sync(); err != nil {
		return nil, err
	}
	s.replica.Lock()
	defer s.replica.Unlock()
	b := &backup{streams: streams, s: s, state: s.replica.Store.State(), copied: s.replica.Machine.Copies().SchedulesThrough(), exports: positionsOf(s.replica.Machine)}
	b.next, b.other = b.state.First, stateOf(s)
	if !withConsumers {
		return b, nil
	}
	for _, name := range s.replica.Consumers.Listed() {
		m := s.replica.Consumers.Get(name).Machine
		if svc := s.activeLocked(); svc != nil && !m.Durable() { // only the machine that serves clients has such a consumer's state
			m = svc.Delivery.MachineLocked(name)
		}
		cfg := *m.Config()
		cfg.Name = name
		raw, err := json.Marshal(&cfg)
		if err != nil {
			return nil, fmt.Errorf("consumer %q: %w", name, err)
		}
		b.consumers = append(b.consumers, natsformat.Consumer{Name: name, Created: m.Created(), Config: raw, State: m.Backup()})
	}
	return b, nil
}

// describe returns the state of the stream at the beginning of the backup.
func (b *backup) describe() *api.StreamState { return new(requests.State(&b.state, len(b.consumers))) }

func (b *backup) writeTo(to io.Writer) error {
	st := b.describe()
	w, err := natsformat.NewSnapshotWriter(to, natsformat.State{
		Messages: st.Msgs, Bytes: st.Bytes, FirstSeq: st.FirstSeq, FirstTime: st.FirstTime, LastSeq: st.LastSeq, LastTime: st.LastTime,
		CopiedThrough: b.copied,
	}, b.consumers)
	if err != nil {
		return err
	}
	if err := b.writeMessages(w); err != nil {
		return err
	}
	if err := b.writeExtra(w); err != nil {
		return err
	}
	return w.Close()
}

func (b *backup) writeExtra(w *natsformat.SnapshotWriter) error {
	// A restore finds the IDs of the messages that the backup has.
	err := b.s.View(func(store storage.Store, _ sync.Locker) error {
		b.other.IDs = slices.DeleteFunc(b.other.IDs, func(e command.LoadedID) bool { return store.Has(e.Seq) })
		return nil
	})
	if err != nil {
		return err
	}
	lost := b.s.replica.LostTotal() // with what was found during the backup
	b.other.Damaged, b.other.DamagedTime = lost.Msgs, lost.Time
	positions, err := encodePositions(b.exports)
	if err != nil {
		return err
	}
	state, err := encodeState(b.s.Name(), b.s.env.o.Server.Domain, b.s.Account(), b.other)
	if err != nil {
		return err
	}
	return cmp.Or(w.WriteExtra(natsformat.ExtraExports, positions), w.WriteExtra(natsformat.ExtraState, state))
}

func (b *backup) writeMessages(w *natsformat.SnapshotWriter) error {
	var msgs uint64
	for done := b.state.Msgs == 0; !done; msgs += uint64(len(b.batch)) {
		var err error
		if done, _, err = b.writeBatch(w, b.state.Last); err != nil {
			return err
		}
	}
	if cfg := b.s.replica.Config(); msgs == b.state.Msgs || cfg.MaxMsgsPer <= 0 && !cfg.AllowRollup {
		return nil
	}
	// Newer messages may have replaced the missing ones. A bucket would then lose keys that it had
	// all the time, so the backup continues until it reaches the stream's end.
	for bytes := uint64(0); bytes < catchUpBytes+catchUpFactor*b.state.Bytes; {
		done, n, err := b.writeBatch(w, math.MaxUint64)
		if done || err != nil {
			return err
		}
		bytes += n
	}
	return errBackupBehind
}

// writeBatch writes the next messages up to the sequence last, and reports whether none is left.
func (b *backup) writeBatch(w *natsformat.SnapshotWriter, last uint64) (done bool, bytes uint64, err error) {
	done, bytes, err = b.read(last)
	if b.streams.get(b.s.replica.ID) != b.s {
		return false, 0, errBackupGone
	}
	for i := 0; i < len(b.batch) && err == nil; i++ {
		m := &b.batch[i]
		err = w.Write(&natsformat.Message{Sequence: m.Seq, Time: m.Time, Subject: m.Subject, Header: m.Header, Data: m.Data})
	}
	return done, bytes, err
}

// read fills b.batch. Beyond the backup's first state it holds the stream's lock, so that no
// message is replaced while it finds the end.
func (b *backup) read(last uint64) (done bool, bytes uint64, err error) {
	r := b.s.replica
	clear(b.batch)
	b.batch, done = b.batch[:0], true
	release, err := r.Pin()
	if err != nil {
		return false, 0, err
	}
	defer release()
	if last > b.state.Last {
		r.Lock()
		defer r.Unlock()
	}
	err = r.Store.Range(b.next, func(m storage.Message) bool {
		if m.Seq > last {
			return false
		}
		b.batch, b.next, bytes = append(b.batch, m), m.Seq+1, bytes+m.Size()
		done = len(b.batch) < backupMsgs && bytes < backupBytes
		return done
	})
	if errors.Is(err, storage.ErrCorrupt) {
		err = errors.New(repairingText)
	}
	if done && last > b.state.Last {
		b.exports, b.other = positionsOf(r.Machine), stateOf(b.s)
	}
	return done, bytes, err
}
