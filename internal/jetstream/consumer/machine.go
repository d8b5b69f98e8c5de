package consumer

import (
	"hash/fnv"
	"maps"
	"slices"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
)

const (
	// fcLimit and fcStart bound the flow control window, in bytes. The window starts at fcStart and
	// doubles with each response.
	fcLimit = 32 << 20
	fcStart = fcLimit / 16

	// pumpMsgs and pumpBytes limit how much one Pump call delivers, so that the caller can release
	// the stream's lock in between.
	pumpMsgs  = 1024
	pumpBytes = 4 << 20
	// Up to maxSkipCost sequences between two deliveries count towards pumpMsgs, because each of many
	// scattered messages may need a read from the disk. All streams share the goroutine that applies
	// the log, so the publishers of every stream may wait for these reads.
	maxSkipCost = 63
	// readAhead and aheadBytes limit what is read from the store at once. What a pause leaves
	// undelivered is read again.
	readAhead  = 128
	aheadBytes = 256 << 10
	// After every congestedEvery bytes delivered, the machine checks whether the client is
	// congested, which means that much data is still queued for it. Delivery to such a client
	// pauses until the next call of Pump, and at most for congestedWait.
	congestedEvery = 128 << 10
	congestedWait  = int64(5 * time.Millisecond)
	// errorWait is the retry delay after a store read error.
	errorWait = int64(time.Second)

	// resetRevs is the amount by which a consumer reset advances Machine.rev, which numbers the
	// consumer's records. Apply then ignores records that were emitted before the reset but logged
	// after it. No consumer emits this many records while a reset is in flight.
	resetRevs = 1 << 32

	defaultInactive = 5 * time.Second
)

// pending is a message that awaits its acknowledgement.
type pending struct {
	dseq uint64 // consumer sequence of its first delivery
	ts   int64  // start of the ack wait, Unix ns
	due  int64  // redelivery time; 0: never
	// stored is the message's timestamp. It is in no record, so it is 0 until the live machine delivers.
	stored int64
}

// Machine is the state of one consumer. All its methods are called under the stream's lock.
//
// [New] creates a machine when the create command is applied, and [Restore] loads one from a
// checkpoint. [Machine.Apply], [Machine.Update] and the Msg* methods then apply the log to it. The
// machine that serves clients, called the live machine, is a [Machine.Clone] on which
// [Machine.Start] was called. Before Start, a machine's only effect is to call Sink.Acked.
type Machine struct {
	name    string
	cfg     *api.ConsumerConfig
	created time.Time
	env     Env

	// The following fields are derived from the configuration.
	filter    storage.Filter // zero if everything is selected
	likely    bool           // the filter equals the stream's subjects, so most messages match
	durable   bool           // the machine emits log records
	retain    bool           // the stream has interest or work-queue retention, so Sink.Acked must be called
	ackPrefix []byte         // "$JS.ACK.<scope><stream>.<consumer>."
	inactive  int64          // idle time after which the consumer is deleted, including jitter, ns; 0: never

	// The following state is written to the log and to checkpoints.
	rev     uint64             // number of records emitted or applied
	sseq    uint64             // stream sequence at which the search for the next message starts
	dseq    uint64             // consumer sequence of the next delivery
	lastS   uint64             // highest stream sequence delivered; before the first delivery, the start sequence minus 1
	floorD  uint64             // acknowledgement floor, consumer sequence
	floorS  uint64             // acknowledgement floor, stream sequence
	pend    map[uint64]pending // unacknowledged messages, by stream sequence
	redeliv map[uint64]uint64  // number of redeliveries by stream sequence; an entry stays after max_deliver is reached
	rdq     rdqueue            // unacknowledged messages that are due for redelivery
	skip    seqList            // last-per-subject: the sequences to deliver first, ascending
	resume  uint64             // last-per-subject: the stream sequence at which delivery continues after the list in skip
	// unsettled holds messages that a snapshot from an older version shows as acknowledged,
	// although their ack record is not applied yet. The stream must keep them until that record is
	// applied. The field is used only with interest or work-queue retention.
	unsettled map[uint64]struct{}
	firstS    uint64  // stream sequence of the first delivery; a reset clears it, and no checkpoint has it
	lastDlv   int64   // time of the last delivery, Unix ns; 0: never
	lastAck   int64   // time of the last acknowledgement
	dirty     bool    // changed since the last Snapshot
	order     fifo    // the sequences in pend, ascending; may include stale ones
	dues      dueHeap // pend ordered by due time; may include stale entries

	// The following state exists only in a machine that serves clients. It is not logged.
	live      bool
	npc       int64  // number of messages that await their first delivery
	npf       uint64 // last stream sequence that the count in npc includes
	active    bool   // push: the deliver subject has a subscriber
	idle      int64  // push consumer: when the last subscriber left; pull consumer: time of the last activity
	paused    bool
	congested bool // push: the last check has found the receiver congested
	wait      waitQueue
	hbAt      int64 // push consumer: when the next heartbeat is due
	hold      int64 // no delivery before this time, for example because of a rate limit
	maxOut    int   // flow control window, in bytes; 0: no flow control
	out       int   // bytes sent that flow control has not confirmed
	fcSize    int   // bytes that the response to the outstanding flow control request will confirm
	fcID      string
	fcCount   uint64
	removed   int64 // messages that the stream has removed before their delivery or redelivery; see TakeMissed
	fcAt      int64 // when to send the flow control request that asks for acknowledgements; see needsFlowAck
	rate      limiter
	pace      bool // replaying at the original pace
	paceEnd   uint64
	paceLast  int64 // store time of the last message delivered for the first time
	paceAt    int64 // when the message of paceLast was due or delivered; see paced
	pinID     string
	pinGroup  string
	pinSince  time.Time
	// pauseCheckAt is the next time to check whether the pause has ended.
	pauseCheckAt int64
	pinUntil     int64
	inherited    inheritance
	search       searchState
	count        countState                        // of npc
	defers       func(storage.Filter, uint64) bool // see DeferCounts; may be nil

	// Buffers and counters that are reused. In their names, "run" means one call of the method
	// deliver.
	run      command.ConsumerDelivered
	event    command.ConsumerEvent
	runs     uint64
	runBytes int // bytes delivered in the current call of deliver
	asked    int // push: the value of runBytes when the subscriber was last checked for congestion
	ahead    []storage.Message
	aheadAt  int
	// aheadSize is the size in bytes of the messages that were last read from the store into the
	// buffer ahead.
	aheadSize int
	want      int
	collect   func(storage.Message) bool
	buf       []byte // reply subject
	hdr       []byte // header blocks of status messages
	msgHdr    []byte // header block of a message
	cmd       []byte // buffer for encoding log records
	acked     []uint64
	expired   []uint64
}

func newMachine(name string, cfg *api.ConsumerConfig, created time.Time, env Env) *Machine {
	m := &Machine{
		name: name, cfg: cfg, created: created, env: env,
		pend: map[uint64]pending{}, redeliv: map[uint64]uint64{}, unsettled: map[uint64]struct{}{},
		dseq: 1,
	}
	m.collect = func(msg storage.Message) bool {
		if !m.Wants(msg.Subject) {
			return false
		}
		m.ahead = append(m.ahead, msg)
		m.aheadSize += int(msg.Size())
		return len(m.ahead) < m.want && m.aheadSize < aheadBytes
	}
	m.ackPrefix = []byte("$JS.ACK." + env.AckScope + env.Stream.Name + "." + name + ".")
	m.run.Name, m.event.Name = name, name
	m.configure()
	return m
}

// configure recomputes the fields derived from the consumer and stream configurations.
func (m *Machine) configure() {
	// A filter equal to the stream's subjects does not select everything. The stream may hold
	// messages from earlier subjects, or store messages under transformed subjects.
	m.filter = storage.Filter{Patterns: m.cfg.Filters()}
	m.likely = sameSet(m.filter.Patterns, m.env.Stream.Subjects)
	// Once a consumer's state is written to the log, that never stops, because later records depend
	// on the state.
	m.durable = m.durable || Logged(m.cfg, m.env.Stream, m.env.Replicated)
	m.retain = m.env.Stream.Retention != api.LimitsPolicy
	if !m.retain {
		clear(m.unsettled)
	}
	t := m.cfg.InactiveThreshold
	if t <= 0 && m.cfg.Durable == "" {
		t = defaultInactive
		m.cfg.InactiveThreshold = t
	}
	m.inactive = span(t)
	if t > 0 && !m.cfg.Push() {
		// Add jitter, so that consumers abandoned together are not all deleted at once.
		h := fnv.New32a()
		h.Write([]byte(m.name))
		m.inactive += int64(100*time.Millisecond) + int64(h.Sum32()%900)*int64(time.Millisecond)
	}
	m.rate.configure(m.cfg.RateLimit, m.maxMsg())
	if m.cfg.FlowControl && m.maxOut == 0 {
		m.maxOut = fcStart
	}
}

func (m *Machine) maxMsg() int {
	switch {
	case m.env.Stream.MaxMsgSize > 0:
		return int(m.env.Stream.MaxMsgSize)
	case m.env.MaxPayload > 0:
		return m.env.MaxPayload
	}
	return 1 << 20
}

func sameSet(a, b []string) bool {
	if len(a) != len(b) {
		return false
	}
	for _, s := range a {
		if !slices.Contains(b, s) {
			return false
		}
	}
	return true
}

// New returns the machine of a new consumer. cfg must be valid and have its defaults filled in (see
// [Defaults], [Validate]). The machine takes ownership of cfg. New computes the start position from
// the stream's current state.
func New(name string, cfg *api.ConsumerConfig, created time.Time, env Env) *Machine {
	return NewFrom(nil, name, cfg, created, env)
}

// NewFrom is like New, but takes the list of each subject's last message from lasts, unless that is
// nil. The machine takes ownership of the list. A replay of the create command would compute a
// different list. So the consumer must either stay out of the log, or enter it as a snapshot that
// includes the list.
func NewFrom(lasts *Lasts, name string, cfg *api.ConsumerConfig, created time.Time, env Env) *Machine {
	m := newMachine(name, cfg, created, env)
	m.sseq = m.start(lasts)
	m.lastS, m.floorS = m.sseq-1, m.sseq-1
	m.dirty = true
	return m
}

// start selects the first sequence according to the deliver policy.
func (m *Machine) start(lasts *Lasts) uint64 {
	st := m.env.Messages.State()
	// An empty stream's First is Last+1, so the code below needs no special case.
	seq := st.First
	if seq == 0 {
		seq = st.Last + 1
	}
	first := seq
	switch m.cfg.DeliverPolicy {
	case api.DeliverLast:
		seq = st.Last
		if len(m.filter.Patterns) > 0 {
			seq = 0
			for _, p := range m.filter.Patterns {
				if msg, err := m.env.Messages.LoadLast(p, 0); err == nil {
					seq = max(seq, msg.Seq)
				}
			}
		}
	case api.DeliverLastPerSubject:
		if !NeedsLasts(m.cfg, m.env.Stream) {
			break
		}
		if lasts == nil {
			lasts = FindLasts(m.env.Messages, m.filter.Patterns)
		}
		m.skip, m.resume = newSeqList(lasts.seqs), lasts.through+1
		if m.skip.len() == 0 {
			return m.resume
		}
		return m.skip.first()
	case api.DeliverNew:
		seq = st.Last + 1
	case api.DeliverByStartTime:
		if m.cfg.OptStartTime != nil {
			seq = m.env.Messages.SeqAtTime(api.UnixNano(*m.cfg.OptStartTime))
		}
	case api.DeliverByStartSequence:
		// Keep the requested start sequence even if it lies beyond the stream's end: the client
		// does not want earlier messages.
		return max(m.cfg.OptStartSeq, first)
	}
	return max(min(seq, st.Last+1), first)
}

// Start prepares the machine to serve clients. It drops references to removed messages, counts the
// undelivered ones and sets the timers. Call it once, after replay or right after New. Then call
// Pump, and call Tick no later than Deadline.
func (m *Machine) Start(now time.Time) {
	m.live = true
	m.idle = now.UnixNano()
	m.rewindTimes(now.UnixNano())
	m.reconcile(everySeq)
	m.recount(countUnknown)
	m.schedule()
	m.pause(now)
	// The messages in m.unsettled are acknowledged according to the checkpoint, but the log has
	// lost their ack records. Emit these records again.
	for _, seq := range slices.Sorted(maps.Keys(m.unsettled)) {
		m.record(command.KindConsumerAck, seq, 1, now.UnixNano(), "")
	}
	clear(m.unsettled)
	if m.cfg.Push() {
		m.active = m.env.Sink.Listens(m.cfg.DeliverSubject, m.cfg.DeliverGroup)
		m.hbAt = now.UnixNano() + span(m.cfg.Heartbeat)
	}
	m.pace = m.cfg.ReplayPolicy == api.ReplayOriginal
	m.paceEnd = m.env.Messages.State().Last
}

// rewindTimes shifts the consumer's timestamps back if the clock is earlier than the last event.
// That happens when the clock was set back. Otherwise redeliveries would wait until the clock
// catches up, possibly for days.
func (m *Machine) rewindTimes(now int64) {
	ahead := max(m.lastDlv, m.lastAck) - now
	if ahead <= 0 {
		return
	}
	for seq, p := range m.pend {
		if p.ts > 0 {
			p.ts = max(p.ts-ahead, 1)
			m.pend[seq] = p
		}
	}
	m.lastDlv, m.lastAck = min(m.lastDlv, now), min(m.lastAck, now)
	m.dirty = true
}

// followClock shifts the consumer's timestamps back if a record's time t shows that the clock was
// set back. A machine that only applies records has no other way to notice that. It tolerates one
// minute, because records are not strictly ordered by time.
func (m *Machine) followClock(t int64) {
	if max(m.lastDlv, m.lastAck)-t > int64(time.Minute) {
		m.rewindTimes(t)
	}
}

// backlogFrom returns the sequence from which on no message that the filter selects has been
// delivered yet.
func (m *Machine) backlogFrom() uint64 {
	if m.skip.len() > 0 {
		return m.resume
	}
	return m.sseq
}

// Name returns the consumer's name.
func (m *Machine) Name() string { return m.name }

// Created returns the consumer's time of creation.
func (m *Machine) Created() time.Time { return m.created }

// Config returns the current configuration, which must not be changed.
func (m *Machine) Config() *api.ConsumerConfig { return m.cfg }

// Kept reports whether a consumer's state must be written to the log. That is true whenever
// [Logged] is true. It is also true for a replicated stream's durable consumers with memory
// storage, which must survive a leader change. Logged cannot be extended to these consumers,
// because the replay of old records depends on its result. They enter the log as a snapshot
// instead.
func Kept(cfg *api.ConsumerConfig, stream *api.StreamConfig, replicated bool) bool {
	return Logged(cfg, stream, replicated) || replicated && cfg.Durable != ""
}

// Logged reports whether a consumer's state is written to the log from its create command on. That
// is never true in an unreplicated memory stream, which has no log. For a consumer with memory
// storage it is true only under interest retention, where the consumer's state decides which
// messages stay.
func Logged(cfg *api.ConsumerConfig, stream *api.StreamConfig, replicated bool) bool {
	return (stream.Storage == api.FileStorage || replicated) && (!cfg.InMemory() || stream.Retention == api.InterestPolicy)
}

// Durable reports whether the machine's state is written to the log and to checkpoints. If it is
// not, the machine never calls Sink.Record, and the consumer is gone after a restart. Neither its
// creation nor a Snapshot then needs to be saved.
func (m *Machine) Durable() bool { return m.durable }

// Keep makes the machine emit log records from now on. The caller must have logged a Snapshot
// first.
func (m *Machine) Keep() { m.durable = true }

// Update replaces the configuration with one that [ValidateUpdate] has accepted. The machine takes
// ownership of cfg. Call Update when the command is applied, live or in replay, and then call Pump.
func (m *Machine) Update(now time.Time, cfg *api.ConsumerConfig) {
	old := m.cfg
	m.cfg = cfg
	m.dirty = true
	m.configure()
	m.schedule()
	refiltered := !sameSet(cfg.Filters(), old.Filters())
	if refiltered {
		m.skip.remove(everySeq, func(seq uint64) bool {
			msg, err := m.env.Messages.Load(seq)
			return err == nil && !m.Wants(msg.Subject)
		})
	}
	if refiltered && m.skip.len() == 0 {
		// Start the new filter right after the last delivery. The saved state does not say how far
		// the old filter had skipped ahead, so only this position is the same now and after a
		// restart. A last-per-subject consumer also must not go back into the range that its
		// initial list covered.
		m.sseq = max(m.lastS+1, m.resume)
	}
	if cfg.DeliverSubject != old.DeliverSubject {
		// The old subscriber will not acknowledge its messages, so redeliver them.
		m.expired = m.expired[:0]
		for seq := range m.pend {
			m.expired = append(m.expired, seq)
		}
		m.requeue(now.UnixNano())
	}
	if !m.live {
		return
	}
	if cfg.Push() {
		m.InterestChanged(now, m.env.Sink.Listens(cfg.DeliverSubject, cfg.DeliverGroup))
	}
	if cfg.InactiveThreshold != old.InactiveThreshold {
		m.idle = now.UnixNano()
	}
	m.pause(now)
	if refiltered {
		m.recount(countUnknown)
	}
}

// StreamUpdated tells the machine that the configuration in Env.Stream has changed.
func (m *Machine) StreamUpdated() {
	was := m.durable
	m.configure()
	m.dirty = m.dirty || m.durable != was
}

func (m *Machine) pause(now time.Time) {
	m.paused = m.cfg.PauseUntil != nil && m.wall(now).Before(*m.cfg.PauseUntil)
	if m.paused {
		// The wall clock can jump without notice, so check at least once a minute.
		end := api.UnixNano(m.cfg.PauseUntil.Add(-m.skew()))
		m.pauseCheckAt = min(end, now.UnixNano()+int64(time.Minute))
	}
}

// wall converts a time that was passed to the machine's methods to wall clock time; see Env.Skew.
func (m *Machine) wall(now time.Time) time.Time { return now.Add(m.skew()) }

func (m *Machine) skew() time.Duration {
	if m.env.Skew == nil {
		return 0
	}
	return m.env.Skew()
}

func (m *Machine) advise(typ, subj string, a api.ConsumerAdvisory) {
	a.Type, a.Stream, a.Consumer = typ, m.env.Stream.Name, m.name
	m.env.Sink.Advisory(subj+"."+a.Stream+"."+a.Consumer, &a)
}

// Deleted tells waiting clients that the consumer is gone. The machine must
// not be used afterwards.
func (m *Machine) Deleted() {
	if !m.live {
		return
	}
	for _, r := range m.wait.all() {
		m.status(r.reply, "409 Consumer Deleted", noCounts, 0)
	}
	m.wait.reset()
	m.interrupt()
	m.live = false
}

// Leave ends the waiting pull requests because the server is shutting down.
func (m *Machine) Leave() {
	m.dismiss("409 Server Shutdown")
	m.interrupt()
}

// HandOver tells waiting clients to ask the next leader. The machine must not be used afterwards.
func (m *Machine) HandOver() {
	if m.durable || !m.cfg.MemoryStorage {
		m.dismiss("409 Leadership Change")
		m.interrupt()
		return
	}
	m.dismiss("409 Consumer Deleted") // the consumer ends with this leader; ordered clients recreate it
	// Show the client a gap in the consumer sequence. That makes an ordered push client recreate
	// its consumer immediately, instead of after two missed heartbeats.
	if c := m.cfg; m.active && c.FlowControl && c.AckPolicy == api.AckNone {
		m.dseq++
		m.heartbeat(c.DeliverSubject)
	}
}

// Moved tells waiting clients to repeat their pull requests, and a mirror or a source to connect again.
// Call it when a rebuilt stream replaces the consumer's stream.
func (m *Machine) Moved() {
	m.dismiss("409 Leadership Change")
	m.interrupt()
	if m.active && m.cfg.Heartbeat > 0 && !m.feedsCopy() { // the successor waits a whole interval before its first
		m.heartbeat(m.cfg.DeliverSubject)
	}
}

func (m *Machine) dismiss(status string) {
	for _, r := range m.wait.all() {
		m.status(r.reply, status, r.n, r.bytes)
	}
	m.wait.reset()
}

// MarkDirty sets the Dirty flag again. Call it if a Snapshot was not checkpointed.
func (m *Machine) MarkDirty() { m.dirty = true }

// Dirty reports whether the state differs from the last Snapshot (or Restore).
func (m *Machine) Dirty() bool { return m.dirty }
