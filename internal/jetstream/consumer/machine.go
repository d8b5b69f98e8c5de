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
	// fcLimit and fcStart bound the octets that a flow-controlled client may
	// have outstanding: the window starts small and doubles with each answer.
	fcLimit = 32 << 20
	fcStart = fcLimit / 16

	// A Pump delivers no more than this before it gives the lock back.
	pumpMsgs  = 1024
	pumpBytes = 4 << 20
	// readAhead is how many messages are read from the store at once, unless they
	// are more octets than the Pump still delivers.
	readAhead = 128
	// congestedEvery is after how many octets a client is asked again whether
	// it keeps up, and congestedWait how long one is left alone that does not.
	congestedEvery = 128 << 10
	congestedWait  = int64(5 * time.Millisecond)
	// errorWait is how long a store that cannot be read is left alone.
	errorWait = int64(time.Second)

	// resetRevs is how far a reset advances the count of records, so that
	// records made before it was applied are recognised as void in replay. No
	// consumer makes as many records between proposing and applying.
	resetRevs = 1 << 32

	defaultInactive = 5 * time.Second
)

// pending is a message that awaits its acknowledgement.
type pending struct {
	dseq uint64 // consumer sequence of its first delivery
	ts   int64  // when the wait began, Unix ns
	due  int64  // when it is to be redelivered; 0: never
}

// Machine is one consumer. All its methods are called under the stream's lock.
// A Machine is made by [New] when the command that creates the consumer is
// applied, or by [Restore] from a checkpoint; the log is applied to it with
// [Machine.Apply], [Machine.Update] and the Msg* methods. One that serves is a
// [Machine.Clone] of it that [Machine.Start] makes live. Before Start no effect
// but Sink.Acked is produced.
type Machine struct {
	name    string
	cfg     *api.ConsumerConfig
	created time.Time
	env     Env

	// Derived from the configuration.
	filter    storage.Filter // zero if everything is selected
	likely    bool           // the filter selects what the stream's subjects take
	durable   bool           // records are made
	retain    bool           // the stream wants to know what is done (Sink.Acked)
	ackPrefix []byte         // "$JS.ACK.<stream>.<consumer>."
	inactive  int64          // threshold with jitter, ns; 0: none

	// Logged state.
	rev     uint64             // records made or applied
	sseq    uint64             // where to look for the next message
	dseq    uint64             // consumer sequence of the next delivery
	lastS   uint64             // highest stream sequence delivered (or start-1)
	floorD  uint64             // acknowledgement floor, consumer sequence
	floorS  uint64             // acknowledgement floor, stream sequence
	pend    map[uint64]pending // by stream sequence
	redeliv map[uint64]uint64  // redeliveries by stream sequence; kept when exhausted
	rdq     rdqueue            // to be redelivered now, a subset of pend
	skip    seqList            // last-per-subject: what is delivered first, ascending
	resume  uint64             // after skip, look from here
	// What a snapshot of an earlier version says is done with, though the record that
	// says so is still to come; only where the stream wants to know. For the stream,
	// it is not done before.
	unsettled map[uint64]struct{}
	lastDlv   int64   // time of the last delivery, Unix ns; 0: never
	lastAck   int64   // time of the last acknowledgement
	dirty     bool    // changed since the last Snapshot
	order     fifo    // sequences in pend, ascending, and some that left
	dues      dueHeap // pend by due time, and entries out of date

	// Live state.
	live     bool
	npc      int64  // messages not yet delivered for the first time
	npf      uint64 // counted up to here
	active   bool   // push: someone listens
	idle     int64  // push: since when nobody listens; pull: last activity
	paused   bool
	wait     waitQueue
	hbAt     int64 // push: next heartbeat
	hold     int64 // rate limit or original pace: nothing before this time
	maxOut   int   // flow control window; 0: none
	out      int   // octets outstanding
	fcSize   int   // octets that the answer to fcID covers
	fcID     string
	fcCount  uint64
	rate     limiter
	pace     bool // replaying at the original pace
	paceEnd  uint64
	paceLast int64 // time at which the last message delivered for the first time was stored
	paceAt   int64 // when it was delivered, or due shortly before
	pinID    string
	pinGroup string
	pinSince time.Time
	// pauseCheckAt is when to look whether the pause is over.
	pauseCheckAt int64
	pinUntil     int64
	inherited    inheritance

	// Scratch.
	run      command.ConsumerDelivered
	event    command.ConsumerEvent
	runs     uint64
	runBytes int // delivered in this run
	asked    int // push: octets delivered when Congested was asked last
	ahead    []storage.Message
	aheadAt  int
	// aheadSize is how many octets a run has read ahead.
	aheadSize int
	want      int
	collect   func(storage.Message) bool
	buf       []byte // reply subject
	hdr       []byte // header blocks of status messages
	msgHdr    []byte // header block of a message
	cmd       []byte // records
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
		return len(m.ahead) < m.want && m.runBytes+m.aheadSize < pumpBytes
	}
	m.ackPrefix = []byte("$JS.ACK." + env.Stream.Name + "." + name + ".")
	m.run.Name, m.event.Name = name, name
	m.configure()
	return m
}

// configure derives what depends on the configurations of consumer and stream.
func (m *Machine) configure() {
	// The stream may hold what other subjects took, or store under others what it takes:
	// a filter equal to its subjects does not select everything.
	m.filter = storage.Filter{Patterns: m.cfg.Filters()}
	m.likely = sameSet(m.filter.Patterns, m.env.Stream.Subjects)
	// Once logged, always logged: the log's later records build on it.
	m.durable = m.durable || Logged(m.cfg, m.env.Stream, m.env.Replicated)
	if m.retain = m.env.Stream.Retention != api.LimitsPolicy; !m.retain {
		clear(m.unsettled)
	}
	t := m.cfg.InactiveThreshold
	if t <= 0 && m.cfg.Durable == "" {
		t = defaultInactive
		m.cfg.InactiveThreshold = t
	}
	if m.inactive = span(t); t > 0 && !m.cfg.Push() {
		// Spread the removal of many consumers that were left at once.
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

// New makes the machine of a consumer that is being created. cfg is a valid
// configuration with defaults filled in (see [Defaults], [Validate]), owned by
// the machine from now on. Where the consumer begins is decided here, from the
// stream's state.
func New(name string, cfg *api.ConsumerConfig, created time.Time, env Env) *Machine {
	return NewFrom(nil, name, cfg, created, env)
}

// NewFrom is New with a list that was found earlier, or nil. The machine takes it over. Replay would
// find another list, so it is only for a machine that is not logged, or logged as a snapshot.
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
	// An empty stream's First is Last+1, so that nothing below needs to care.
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
		// A start beyond the end is kept: what comes before is not wanted.
		return max(m.cfg.OptStartSeq, first)
	}
	return max(min(seq, st.Last+1), first)
}

// Start makes the machine live: what replay may have left untrue about the
// stream's contents is put right, messages are counted, clocks are set. Call it
// once, after replay, or right after New for a consumer created live; then
// Pump, and Tick no later than Deadline.
func (m *Machine) Start(now time.Time) { m.StartFrom(nil, now) }

// StartFrom is Start with a backlog that was counted earlier, or nil. It ignores a backlog of
// another filter or start position.
func (m *Machine) StartFrom(b *Backlog, now time.Time) {
	m.live = true
	m.idle = now.UnixNano()
	m.rewindTimes(now.UnixNano())
	m.reconcile(everySeq)
	m.recountFrom(b)
	m.schedule()
	m.pause(now)
	// The log has lost the records that a checkpoint was ahead of.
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

// rewindTimes moves the consumer's times to where the clock is, if it is behind the
// last event: it was set back, or was wrong before. Else what is to be
// redelivered would wait until the clock has caught up, days perhaps.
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

// followClock is setBack for a machine that learns from the log alone that the clock of those
// which served was set back between two of them. Records are not quite in the order of
// their times.
func (m *Machine) followClock(t int64) {
	if max(m.lastDlv, m.lastAck)-t > int64(time.Minute) {
		m.rewindTimes(t)
	}
}

// recount counts what has not been delivered yet.
func (m *Machine) recount() { m.recountFrom(nil) }

func (m *Machine) recountFrom(b *Backlog) {
	st := m.env.Messages.State()
	m.npf = st.Last
	m.npc = int64(m.skip.len())
	if from := m.backlogFrom(); from <= st.Last {
		n, ok := b.count(m.env.Messages, m.filter, from)
		if !ok {
			n = m.env.Messages.NumPending(m.filter, from)
		}
		m.npc += int64(n)
	}
}

// backlogFrom returns the sequence from which all selected messages are still to be delivered.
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

// Kept reports whether the log is to keep a consumer's state. That includes the durable consumers in
// memory of a replicated stream, which outlast their leader. Because [Logged] is a rule of replay,
// these enter the log as a snapshot.
func Kept(cfg *api.ConsumerConfig, stream *api.StreamConfig, replicated bool) bool {
	return Logged(cfg, stream, replicated) || replicated && cfg.Durable != ""
}

// Logged reports whether the command that creates a consumer makes the log keep its state. A local
// stream in memory has no log. A consumer in memory is logged only under interest retention, where
// it decides which messages stay.
func Logged(cfg *api.ConsumerConfig, stream *api.StreamConfig, replicated bool) bool {
	return (stream.Storage == api.FileStorage || replicated) && (!cfg.MemoryStorage || stream.Retention == api.InterestPolicy)
}

// Durable reports whether the machine's state is logged and checkpointed. If
// not, Record is never called, Snapshot is of no use, and the consumer is gone
// after a restart; its creation need not be logged.
func (m *Machine) Durable() bool { return m.durable }

// Keep has records made of what follows. The owner has put a Snapshot into the log.
func (m *Machine) Keep() { m.durable = true }

// Update gives the consumer a new configuration, which [ValidateUpdate] let
// pass; owned by the machine from now on. Called when the command is applied,
// live or in replay. Pump afterwards.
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
		// What the old filter has passed over is no part of the logged state: the
		// new one begins behind the last delivery, now and after a restart, and behind
		// what a list of last messages was made from.
		m.sseq = max(m.lastS+1, m.resume)
	}
	if cfg.DeliverSubject != old.DeliverSubject {
		// The old subscriber will not answer for what it got.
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
		m.recount()
	}
}

// StreamUpdated says that the configuration that Env.Stream points to has
// changed.
func (m *Machine) StreamUpdated() {
	was := m.durable
	m.configure()
	m.dirty = m.dirty || m.durable != was
}

func (m *Machine) pause(now time.Time) {
	m.paused = m.cfg.PauseUntil != nil && m.wall(now).Before(*m.cfg.PauseUntil)
	if m.paused {
		// The wall clock may leap, and nobody tells of it.
		end := api.UnixNano(m.cfg.PauseUntil.Add(-m.skew()))
		m.pauseCheckAt = min(end, now.UnixNano()+int64(time.Minute))
	}
}

// wall returns what the wall clock says.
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
	m.live = false
}

// Leave tells waiting clients that the server is about to stop: nothing comes
// of their requests.
func (m *Machine) Leave() { m.dismiss("409 Server Shutdown") }

// HandOver tells waiting clients to ask the next leader. The machine must not be used afterwards.
func (m *Machine) HandOver() {
	if m.durable || !m.cfg.MemoryStorage {
		m.dismiss("409 Leadership Change")
		return
	}
	m.dismiss("409 Consumer Deleted") // it ends here, and ordered clients create another
	// A gap makes an ordered push client do so at once, instead of after two missed heartbeats.
	if c := m.cfg; m.active && c.FlowControl && c.AckPolicy == api.AckNone {
		m.dseq++
		m.heartbeat(c.DeliverSubject)
	}
}

func (m *Machine) dismiss(status string) {
	for _, r := range m.wait.all() {
		m.status(r.reply, status, r.n, r.bytes)
	}
	m.wait.reset()
}

// MarkDirty takes the clearing of Dirty by Snapshot back, if the checkpoint did
// not take place.
func (m *Machine) MarkDirty() { m.dirty = true }

// Dirty reports whether the state differs from the last Snapshot (or Restore).
func (m *Machine) Dirty() bool { return m.dirty }
