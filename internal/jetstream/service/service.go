// Package service serves one stream for one term of leadership. [Start] builds a service on top of
// a replica. Closing the service discards all state that is not in the log.
//
//	Intake     checks and proposes messages from clients and edges
//	Delivery   runs live consumers, acknowledgements and the pump
//	Copier     copies the origins of a mirror or of sources
//	Sweeper    proposes long removals in pieces
//	Expiry     proposes the removal of expired messages
//	Scheduler  proposes the firings of message schedules
//	Sessions   serves the MQTT sessions in an account's queue
//	Retainer   proposes the changes of an account's retained MQTT messages
//
// The parts share a term and the replica's lock. Exported methods take the lock themselves unless
// their name ends in Locked. No code waits for the log while it holds the lock: records created
// under the lock are proposed lazily.
package service

import (
	"log/slog"
	"reflect"
	"sync/atomic"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/batch"
	"petiole/internal/jetstream/checkpointer"
	"petiole/internal/jetstream/clock"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/formats"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/jetstream/ordering"
	"petiole/internal/jetstream/origin"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/space"
	"petiole/internal/jetstream/stream"
	"petiole/internal/jetstream/tenant"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/storage"
	"petiole/storage/metadb"
	"petiole/storage/wal"
)

// Env is shared by the services of all unreplicated streams of a node. A replicated stream gets a
// copy for each leadership term, with its own Order, Term, Leading and Clock.
type Env struct {
	// Limit says which store formats may be written. Ask it before using a new one by default.
	Limit *formats.Limit

	Log   *slog.Logger
	Life  *lifecycle.Group
	Order ordering.Proposer // propose through term.order, which logs the epoch first
	Term  uint64            // the leadership term; 0 for an unreplicated stream
	Clock *clock.Clock
	Meta  *metadb.DB
	Space *space.Space
	Quota *tenant.Quota
	// Leading checks that the term has not ended. It is nil for an unreplicated stream.
	Leading *broker.Barrier
	// Checkpointer blocks publishers while the memtables or the log exceed their budgets.
	Checkpointer *checkpointer.Checkpointer
	// Async and Interest are queues of background work. Work on Async may wait for the log. Work on
	// Interest may only take streams' locks.
	Async, Interest *lifecycle.Queue
	WakeEraser      func()
	// StreamsChanged runs on Async after a configuration change that affects exports.
	StreamsChanged func()
	SweepSlice     int
	Batches        *Batches
	Feeds          *origin.Feeds
	Mirrors        *Mirrors
	// MQTT holds nil until the engine serves MQTT sessions.
	MQTT *atomic.Pointer[mqttsession.Options]
	// Linger holds nil unless records may wait for a shared sync. It may be nil.
	Linger *atomic.Pointer[Linger]
	// Reclaimer frees space before a message is refused. It may be nil.
	Reclaimer Reclaimer
	// ImportRoom returns by how many bytes the import r may grow, and names the tightest limit.
	ImportRoom func(r *replica.Replica, want int64) (room int64, limit string)
	// Inherits reports whether a stream is about to take over subjects; see [Intake.Inherit]. It
	// may be nil.
	Inherits func(accounts.StreamID) bool
	// Acks admits the publishes that get a PubAck. A stopping edge closes it. It may be nil.
	Acks *Gate
	// Exports reports how a stream exports a subject to a hub; see [broker.Msg.Capture].
	Exports func(id accounts.StreamID, subject []byte) (selected, sent bool)
	// Withholds reports whether a stream must not take a delivered, republished or scheduled message on the
	// subject to, because of the subjects under which it was stored. It must not block, and may be nil.
	Withholds func(account string, to []byte, stored ...[]byte) bool
	// Unflushed may be nil.
	Unflushed *Unflushed
	// BeforeCopy is called before a schedule copies a message to another subject. It may block, and may be nil.
	BeforeCopy func(account, stream, source, target string)
	// Missed is called when a stream of exports has removed n messages that a durable consumer had yet to read.
	// It must not block, and may be nil.
	Missed func(id accounts.StreamID, consumer string, n uint64)
	// RestoredSteps returns a stream's [command.Lineage.Steps] in the backup that the whole store comes from, if any.
	RestoredSteps func(storage.GroupID) map[string]uint64
}

// Batches counts the open atomic and fast publish batches of all streams of a node.
type Batches struct {
	atomic batch.Totals
	fast   atomic.Int64
}

// Service serves one stream. It stays safe to call once closed.
type Service struct {
	*term
	Intake    *Intake
	Delivery  *Delivery
	Copier    *Copier
	Sweeper   *Sweeper
	Expiry    *Expiry
	Scheduler *Scheduler
	Sessions  *Sessions // nil unless the stream is a queue of MQTT sessions
	Retainer  *Retainer // nil unless the stream holds retained MQTT messages

	cfg *api.StreamConfig // the stream configuration that the service's components currently use; guarded by the lock
}

// Start begins to serve a replica. The caller holds the replica's lock.
func Start(env *Env, r *replica.Replica, acc *tenant.Account) (*Service, error) {
	t := &term{env: env, r: r, acc: acc, order: epochLog{Proposer: env.Order}, pub: acc.NewPublisher(), removals: removalWaiters{}}
	s := &Service{term: t, cfg: r.Config()}
	t.applyNow, t.onTimer = s.applyUnlogged, s.tick
	t.raiseRules()
	t.drawEpoch()
	ages, err := startAges(t)
	if err != nil {
		return nil, err
	}
	s.republisher = newRepublisher(r, env.Log)
	s.Expiry = &Expiry{term: t, ages: ages}
	s.Delivery = newDelivery(t, s.Expiry)
	s.Delivery.paused = r.Hidden()
	s.Sweeper = newSweeper(t)
	s.Intake = newIntake(t, ages)
	s.Copier = &Copier{term: t, intake: s.Intake}
	s.Scheduler = &Scheduler{term: t, intake: s.Intake}
	r.Consumers.Attach(s.Delivery)
	s.Delivery.inherit()
	if err := s.Intake.subscribe(); err != nil {
		s.close(api.ErrClusterNotAvail)
		return nil, err
	}
	s.Delivery.planReading()
	s.Expiry.schedule()
	s.Sweeper.start()
	s.Scheduler.start()
	s.Copier.configure()
	s.Sessions = startSessions(t, s.Intake)
	if s.cfg.IsMQTTRetained() {
		s.Retainer = &Retainer{in: s.Intake, pending: map[string]int{}}
		s.Retainer.Fence.Store(r.Store.State().Last)
	}
	if r.ErasuresLocked().Len() > 0 {
		env.WakeEraser()
	}
	return s, nil
}

// ResignLocked closes the service because another node takes over. It tells waiting clients to
// retry.
func (s *Service) ResignLocked() {
	for _, c := range s.Delivery.consumers {
		c.m.HandOver()
	}
	s.pub.Flush()
	s.close(api.ErrClusterNotAvail)
}

// CloseLocked closes the service because the stream stops on this node.
func (s *Service) CloseLocked() {
	s.Delivery.retryRecords() // last attempt to propose the consumer records that found the log full: it may have room now
	s.close(api.ErrStreamNotFound)
}

// DeleteLocked closes the service because the stream is deleted. It tells the waiting clients, and
// deletes the consumers that the stream has on its origins.
func (s *Service) DeleteLocked() {
	s.Copier.stop(errDeleted)
	if s.Sessions != nil && !s.closed {
		s.Sessions.countDeleted()
	}
	s.RemoveLocked()
}

// RemoveLocked closes the service because this node's replica is removed, and tells the waiting
// clients. The stream may live on at other nodes, so it keeps its consumers on its origins.
func (s *Service) RemoveLocked() {
	for _, c := range s.Delivery.consumers {
		c.m.Deleted()
	}
	s.pub.Flush()
	s.CloseLocked()
	clear(s.Delivery.consumers)
}

func (s *Service) close(refusal *api.Error) {
	s.closed, s.refusal = true, refusal
	if s.timer != nil {
		s.timer.Stop()
	}
	s.removals.abandon()
	s.Copier.stop(nil)
	s.Intake.close()
	if s.Sessions != nil {
		s.Sessions.close()
	}
	s.Delivery.close()
	s.r.Consumers.Detach()
}

// Propose proposes a command and waits until it is applied.
func (s *Service) Propose(cmd []byte) (proposal.Result, error) { return s.propose(cmd) }

// ApplyLocked applies a committed record to the replica and carries out its effects. The service
// must be open. After applying a batch of records, call SettleLocked once.
func (s *Service) ApplyLocked(rec *wal.Record, res *stream.Result, out *tenant.Replies) error {
	began := pieceStart(rec.Data)
	err := s.r.ApplyLocked(rec, res)
	if err == nil {
		err = s.react(rec.Data, res, began)
	}
	if err == nil && s.republisher.enabled() {
		s.republisher.send(out.To(s.acc), res)
	}
	return err
}

// applyUnlogged applies a command that bypasses the log, and carries out its effects. It is the
// function in term.applyNow.
func (s *Service) applyUnlogged(cmd []byte) (stream.Result, error) {
	began := pieceStart(cmd)
	res, err := s.r.ExecuteLocked(cmd)
	if err == nil {
		err = s.react(cmd, &res, began)
	}
	if err != nil {
		return res, err
	}
	s.SettleLocked()
	if !command.IsConsumer(res.Kind) {
		s.r.Durable.Set(s.r.Store.State())
	}
	return res, nil
}

// pieceStart returns the current time if cmd is a Sweep, whose duration is measured to size the
// next one. For other commands it returns the zero time without reading the clock.
func pieceStart(cmd []byte) time.Time {
	if command.KindOf(cmd) == command.KindSweep {
		return time.Now()
	}
	return time.Time{}
}

// react notifies the service's components of an applied command.
func (s *Service) react(cmd []byte, res *stream.Result, began time.Time) error {
	switch res.Kind {
	case command.KindDeleteMsg:
		if s.r.ErasuresLocked().Len() > 0 {
			s.env.WakeEraser()
		}
	case command.KindSetConfig:
		return s.reconfigure()
	case command.KindSweep:
		s.Sweeper.applied(res, time.Since(began))
		if res.Removed > 0 && len(res.Ended) == 0 {
			s.Delivery.recount()
		}
	case command.KindSessionSweep:
		s.Sessions.sweeping = false
	case command.KindExpire:
		s.Expiry.applied(res.Removed)
		s.Delivery.planReading()
	}
	return nil
}

func (s *Service) reconfigure() error {
	old, cfg := s.cfg, s.r.Config()
	s.cfg, s.republisher = cfg, newRepublisher(s.r, s.env.Log)
	s.Delivery.reconfigure()
	s.Copier.configure()
	if err := s.Intake.subscribe(); err != nil {
		return err
	}
	// Notify the exports of changes that concern them: they select streams by subject, and how they
	// keep messages depends on the retention policy. A rule reads no copy, and `link { deny }` follows renamed messages.
	if !old.Intake().Equal(cfg.Intake()) || old.Retention != cfg.Retention || !reflect.DeepEqual(old.SubjectTransform, cfg.SubjectTransform) ||
		!reflect.DeepEqual(old.Origins(), cfg.Origins()) || !reflect.DeepEqual(old.RePublish, cfg.RePublish) {
		s.env.Async.Add(0, s.env.StreamsChanged)
	}
	return nil
}

// SettleLocked starts the follow-up work, such as deliveries, after a batch of records has been
// applied.
func (s *Service) SettleLocked() {
	st := s.r.MeasureLocked()
	s.Intake.lastTime.Store(st.LastTime)
	if cfg := s.r.Config(); st.Last > s.Delivery.pumped.Last && s.env.Reclaimer != nil && !s.r.CountsAsMemory && !cfg.IsMQTT() && cfg.Import == nil {
		s.env.Reclaimer.Overrun(s.r)
	}
	s.Delivery.settle(st)
	s.Expiry.schedule()
	s.Sweeper.start()
	s.Scheduler.start()
	if s.Sessions != nil {
		s.Sessions.sweep()
	}
}

// tick runs the work that is due when the service's timer fires. It is the function in
// term.onTimer.
func (s *Service) tick() {
	s.r.Lock()
	defer s.r.Unlock()
	if s.closed || s.env.Life.Stopping() {
		return
	}
	s.timerAt = time.Time{}
	s.raiseRules()
	s.Delivery.tick()
	s.Delivery.dropReading()
	s.Expiry.tick()
	s.Scheduler.start()
	s.Delivery.retryRecords()
	s.Delivery.settleUnlogged()
	s.pub.Flush()
}
