// Package backup writes the backup of a stream, and fills a new stream from one. It adds Petiole's own
// state to nats-server's formats, checks untrusted backups, and bounds the memory of restores. The engine
// creates and names the new stream, and package chunked carries a backup to and from a client.
package backup

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"sync"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/clock"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/natsformat"
	"petiole/internal/jetstream/repair"
	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/requests"
	"petiole/internal/jetstream/service"
	"petiole/storage"
)

const (
	// A backup reads batchBytes or batchMsgs at a time, and holds nothing of the stream while its
	// client reads them.
	batchBytes = 1 << 20
	batchMsgs  = 4096
	// A backup gives up on a bucket whose new values exceed catchUpBytes plus catchUpFactor times its
	// size before the backup has caught up.
	catchUpBytes  = 64 << 20
	catchUpFactor = 4
)

var (
	// ErrGone ends the backup of a stream that is gone.
	ErrGone   = errors.New("the stream was deleted, repaired or moved during the backup: try again")
	errBehind = errors.New("the stream replaces its messages faster than the client reads them: use a faster connection, or slow down the publishers")
)

// Source is the stream of which a backup is taken.
type Source interface {
	Replica() *replica.Replica
	// ActiveLocked returns the service if it is open, or nil. The caller holds the replica's lock.
	ActiveLocked() *service.Service
	// Clock returns the clock by which the messages age.
	Clock() *clock.Clock
	// ForeignIdentity returns the identity by which the copies on nats-server know the stream now.
	ForeignIdentity() string
	// Gone reports whether the stream has been deleted, or has got another replica.
	Gone() bool
}

// Backup writes a stream in the format that nats-server restores, while the stream serves. It has
// the consumers as they were at its beginning, and the messages of that moment that still exist
// when it reaches them.
type Backup struct {
	s         Source
	domain    string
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

// Begin takes the state of a stream for a client's request. domain is the server's.
func Begin(s Source, domain string, req *api.SnapshotRequest) (*Backup, error) {
	r := s.Replica()
	r.Lock()
	defer r.Unlock()
	b := &Backup{s: s, domain: domain, state: r.Store.State(), copied: r.Machine.Copies().SchedulesThrough(), exports: positionsOf(r.Machine)}
	b.next, b.other = b.state.First, stateOf(s)
	if req.NoConsumers {
		return b, nil
	}
	for _, name := range r.Consumers.Listed() {
		m := r.Consumers.Get(name).Machine
		if svc := s.ActiveLocked(); svc != nil && !m.Durable() { // only the machine that serves clients has such a consumer's state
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

// State returns the state of the stream at the beginning of the backup.
func (b *Backup) State() *api.StreamState { return new(requests.State(&b.state, len(b.consumers))) }

// Send writes the whole backup.
func (b *Backup) Send(to io.Writer) error {
	st := b.State()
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

func (b *Backup) writeExtra(w *natsformat.SnapshotWriter) error {
	// A restore finds the IDs of the messages that the backup has.
	r := b.s.Replica()
	err := r.View(func(store storage.Store, _ sync.Locker) error {
		b.other.IDs = slices.DeleteFunc(b.other.IDs, func(e command.LoadedID) bool { return store.Has(e.Seq) })
		return nil
	})
	if err != nil {
		return err
	}
	lost := r.LostTotal() // with what was found during the backup
	b.other.Damaged, b.other.DamagedTime = lost.Msgs, lost.Time
	positions, err := encodePositions(b.exports)
	if err != nil {
		return err
	}
	state, err := encodeState(r.ID.Name, b.domain, r.ID.Account, b.other)
	if err != nil {
		return err
	}
	return cmp.Or(w.WriteExtra(natsformat.ExtraExports, positions), w.WriteExtra(natsformat.ExtraState, state))
}

func (b *Backup) writeMessages(w *natsformat.SnapshotWriter) error {
	var msgs uint64
	for done := b.state.Msgs == 0; !done; msgs += uint64(len(b.batch)) {
		var err error
		if done, _, err = b.writeBatch(w, b.state.Last); err != nil {
			return err
		}
	}
	if cfg := b.s.Replica().Config(); msgs == b.state.Msgs || cfg.MaxMsgsPer <= 0 && !cfg.AllowRollup {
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
	return errBehind
}

// writeBatch writes the next messages up to the sequence last, and reports whether none is left.
func (b *Backup) writeBatch(w *natsformat.SnapshotWriter, last uint64) (done bool, bytes uint64, err error) {
	done, bytes, err = b.read(last)
	if b.s.Gone() {
		return false, 0, ErrGone
	}
	for i := 0; i < len(b.batch) && err == nil; i++ {
		m := &b.batch[i]
		err = w.Write(&natsformat.Message{Sequence: m.Seq, Time: m.Time, Subject: m.Subject, Header: m.Header, Data: m.Data})
	}
	return done, bytes, err
}

// read fills b.batch. Beyond the backup's first state it holds the stream's lock, so that no
// message is replaced while it finds the end.
func (b *Backup) read(last uint64) (done bool, bytes uint64, err error) {
	r := b.s.Replica()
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
		done = len(b.batch) < batchMsgs && bytes < batchBytes
		return done
	})
	if errors.Is(err, storage.ErrCorrupt) {
		err = errors.New(repair.RetryText)
	}
	if done && last > b.state.Last {
		b.exports, b.other = positionsOf(r.Machine), stateOf(b.s)
	}
	return done, bytes, err
}
