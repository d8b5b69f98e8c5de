package storage

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/exportdata"
	"petiole/internal/nats/broker"
	"petiole/storage"
)

var (
	flagBroken = flag.String("broken", "", "disk fault to inject: nofsync, nodirsync, retryfsync, boltnosync")
	flagFull   = flag.Bool("full", false, "fill the disk for a while in a third of the node's runs")
)

func TestSimulation(t *testing.T) {
	runSeeds(t, 50, func(seed uint64) (counts, []string, error) { return simulate(t, seed, *flagBroken) })
}

// TestBroken tests the simulation itself. With a file system that deliberately skips or mishandles
// a sync, the simulation must report a failure within a few seeds.
func TestBroken(t *testing.T) {
	if testing.Short() {
		t.Skip("takes a while")
	}
	for broken, most := range map[string]uint64{"nofsync": 50, "nodirsync": 100, "retryfsync": 300, "boltnosync": 100} {
		t.Run(broken, func(t *testing.T) {
			for seed := range most {
				if _, _, err := simulate(t, seed, broken); err != nil {
					t.Logf("found with seed %d: %.300v", seed, err)
					return
				}
			}
			t.Errorf("not found with %d seeds", most)
		})
	}
}

// counts holds a simulation's statistics.
type counts struct {
	Lives, Cuts, Kills, Clean, Errors int
	Ops, Acked, Refused               int
	Lost                              int // unacknowledged operations that were lost
	Read                              int // messages compared with the model after the node started
	Delivered, Acks                   int
	Full                              int // starts of the node after which the disk was full for a while
	Sweeps                            int // consumer deletions that left many messages to remove
	InSweep                           int // times that the node stopped while a deleted consumer's messages were being removed
	Compared                          int // stream states compared with a second node that replayed the same records
}

func (c *counts) add(o *counts) {
	c.Lives += o.Lives
	c.Cuts += o.Cuts
	c.Kills += o.Kills
	c.Clean += o.Clean
	c.Errors += o.Errors
	c.Ops += o.Ops
	c.Acked += o.Acked
	c.Refused += o.Refused
	c.Lost += o.Lost
	c.Read += o.Read
	c.Delivered += o.Delivered
	c.Acks += o.Acks
	c.Full += o.Full
	c.Sweeps += o.Sweeps
	c.InSweep += o.InSweep
	c.Compared += o.Compared
}

// sim is the simulation of one seed.
type sim struct {
	t       *testing.T
	rng     *rand.Rand
	m       *machine
	journal *journal  // the records for a second node to replay; nil if there is none
	far     farOrigin // the fake stream that the stream MIX mirrors or sources; replaced when the node restarts
	counts  counts
	trace   []string
	relaxed time.Duration // Options.SyncInterval of the engine
	err     error

	// The simulation keeps two models: base is the state that is durable, and tail is the state
	// that is acknowledged. They differ only with a sync interval. ops lists the operations that
	// base does not include, and the field done is the number of them that tail includes.
	base, tail *world
	ops        []*op
	done       int
	sure       int // how many of the operations in ops are known to be on disk, after a kill or a clean stop

	count      int // source of unique numbers
	life       int // counter of stream creations
	now        int64
	spans      []span          // the earlier periods of uptime during which the node may have last saved its clock
	lead       int64           // upper bound of how far the clock by which messages age is ahead of the wall clock
	oldIDs     int             // message IDs numbered up to this value may or may not be in the duplicate window
	started    int64           // when the node last started, Unix ns
	sent       map[string]bool // acknowledgements sent; the keys come from ackKey
	sentBefore map[string]bool // those sent before the node last started
	durable    map[string]durable
	edges      map[string]*edge

	// The following state belongs to the node as it has been running since its last start.
	slice    int  // Options.SweepSlice of the engine
	midSweep bool // cut the power while a deleted consumer's messages are being removed
	srv      *broker.Server
	e        *jetstream.Engine
	pub      *broker.Publisher // a single client, so that operations stay in order
	failed   chan error
	broken   bool // the engine has reported a storage failure
	mu       sync.Mutex
	waiting  map[int]*op // operations that await their response, by ID
	replies  []reply
	arrived  []delivery
	deliver  []delivery // deliveries that are not acknowledged yet
	inboxes  map[string]*broker.Subscription
	checkErr error // the error from a checkpoint that the simulation requested
	running  sync.WaitGroup
}

// durable holds the last sequence that a stream has reported as durable, and so as ready for
// export.
type durable struct {
	life int
	last uint64
}

// op is an operation that was issued.
type op struct {
	id      int
	text    string
	apply   func(*world) result
	check   func(op *op, got *answer) string // returns a description of a wrong response
	refused func()                           // called if the operation is refused; may be nil
	void    bool                             // the operation is known not to have reached the log
	meta    bool                             // the operation creates or deletes a stream
	ran     bool                             // the operation has been applied to the model in sim.tail
	replied bool
	want    result
}

type reply struct {
	op   *op
	data []byte
	in   *ingested
	at   time.Time
}

type ingested struct {
	pos command.Position
	err error
}

// answer is the union of all response types.
type answer struct {
	Error     *api.Error `json:"error"`
	Seq       uint64     `json:"seq"`
	Duplicate bool       `json:"duplicate"`
	Purged    uint64     `json:"purged"`
	in        *ingested
}

type delivery struct {
	stream, consumer, reply string
	msg                     storage.Message
}

// edge is the state of a simulated edge that exports batches of messages to a stream.
type edge struct {
	uid     [16]byte
	inc     uint64
	through uint64
	chain   [16]byte
}

func simulate(t *testing.T, seed uint64, broken string) (c counts, trace []string, err error) {
	return simulateFor(t, seed, broken, nil)
}

// simulateFor is like simulate. If j is not nil, it also collects the committed records in j, for a
// second node to replay.
func simulateFor(t *testing.T, seed uint64, broken string, j *journal) (c counts, trace []string, err error) {
	s := &sim{
		t: t, rng: rand.New(rand.NewPCG(seed, 1)), m: newMachine(t, seed, 0), journal: j,
		sent: map[string]bool{}, durable: map[string]durable{}, edges: map[string]*edge{},
	}
	defer s.m.close()
	s.m.broken = broken
	s.m.bolt.SetNoSync(broken == "boltnosync")
	s.base = newWorld()
	s.tail = s.base
	if s.rng.IntN(4) == 0 {
		// Use a short or a long sync interval. With an interval of a second or more, records share
		// pages of the log.
		s.relaxed = []time.Duration{20 * time.Millisecond, 2 * time.Second}[seed%2]
	}
	defer watchdog(seed, time.Minute)()
	defer func() {
		if r := recover(); r != nil { // synctest panics on a deadlock
			if err = s.err; err == nil {
				err = fmt.Errorf("panic: %v", r)
			}
		}
		c, trace = s.counts, s.trace
	}()
	lives := 2 + s.rng.IntN(3)
	for i := range lives {
		s.runLife(i == lives-1)
		if s.err != nil {
			break
		}
	}
	if j != nil && s.err == nil {
		s.err = j.read(s.m)
	}
	return s.counts, s.trace, s.err
}

func (s *sim) logf(format string, args ...any) {
	s.trace = append(s.trace, fmt.Sprintf(format, args...))
}

func (s *sim) fail(format string, args ...any) {
	if s.err == nil {
		s.err = fmt.Errorf(format, args...)
		s.logf("FAILED: %v", s.err)
	}
}

// over reports whether the workload must end, because the test has failed, the engine has failed or
// the node is off.
func (s *sim) over() bool { return s.err != nil || s.broken || s.m.off.Load() }

// runLife starts the node, runs a workload and ends the node again. Each call has its own synctest
// bubble, which resets the clock.
func (s *sim) runLife(last bool) {
	s.counts.Lives++
	end := []string{"", "", "cut", "cut", "cut", "cut", "bolt", "bolt", "bolt", "eio", "sync", "bolteio", "sweep", "sweep", "sweep"}[s.rng.IntN(15)]
	power := s.rng.IntN(4) > 0 // whether the node ends with a power cut; otherwise its process is killed
	// Make the node stop with a failed sync. Such an ending is otherwise rare, and the next
	// checkpoint usually hides the loss, so only one seed in several hundred would detect the
	// planted bug.
	if s.m.broken == "retryfsync" {
		end, power = "sync", true
	}
	if last {
		end = ""
	}
	s.midSweep = end == "sweep"
	clean, opened := false, false
	synctest.Test(s.t, func(*testing.T) {
		s.m.boot()
		if s.rng.IntN(4) == 0 {
			time.Sleep(time.Duration(s.rng.Int64N(int64(200 * time.Hour)))) // start at a random time, which may be earlier than when the node last stopped
		} else {
			time.Sleep(time.Until(time.Unix(0, s.now)) + time.Duration(s.rng.Int64N(int64(time.Hour))))
		}
		s.turn(time.Now().UnixNano())
		early := end != "" && end != "sweep" && s.rng.IntN(3) == 0
		if early {
			s.m.plan(end) // plan the fault before the start, so that it may hit recovery
		}
		s.logf("life %d at %s, ends by %q, power cut: %v, sync interval %v", s.counts.Lives, time.Now().UTC().Format(time.DateTime), end, power, s.relaxed)
		if s.open() {
			opened = s.recovered(last)
			if !s.over() {
				if !early && end != "" {
					s.m.plan(end)
				}
				s.work(10 + s.rng.IntN(60))
				if s.m.wasFull.Load() && !s.over() {
					s.counts.Full++
					s.resumes()
				}
				if last && !s.over() {
					s.drain()
				}
			}
			clean = s.stop(end == "" && (last || s.rng.IntN(2) == 0))
		}
		ended := time.Now().UnixNano()
		s.now = max(s.now, ended)
		current := &s.spans[len(s.spans)-1]
		current.end = ended
		if clean { // a clean stop saves the node's clock
			s.spans = []span{{ended, ended, current.aged + ended - current.begin}}
		}
	})
	if s.err != nil {
		return
	}
	switch {
	case clean:
		s.counts.Clean++
		s.takeAll()
		power = s.rng.IntN(2) == 0 // after a clean stop, a power cut must make no difference
		s.sure = 0
	case !power:
		s.counts.Kills++
		if opened { // if the store did not open, no more operations are known to be on disk than before
			s.sure = s.done
		}
	default:
		s.counts.Cuts++
		s.sure = 0
	}
	s.m.mu.Lock()
	s.logf("end: %s; power cut: %v", s.m.what, power)
	s.m.mu.Unlock()
	if err := s.m.next(power); err != nil {
		s.fail("%v", err)
	}
}

// takeAcked makes the model of the durable state (base) include all acknowledged operations.
func (s *sim) takeAcked() {
	if s.base != s.tail {
		s.base = s.tail.clone()
	}
	s.ops, s.done = slices.Clone(s.ops[s.done:]), 0
}

// takeAll makes the model of the durable state (base) include all issued operations, which must be
// known to be durable.
func (s *sim) takeAll() {
	for _, o := range s.ops {
		if !o.void {
			s.run(o)
		}
	}
	s.done = len(s.ops)
	s.takeAcked()
}

// run applies an operation to s.tail, the model of the acknowledged state.
func (s *sim) run(o *op) {
	if !o.ran {
		o.ran = true
		o.want = o.apply(s.tail)
	}
}

func (s *sim) open() bool {
	srv, err := broker.New(broker.Options{JetStream: true})
	if err != nil {
		s.fail("%v", err)
		return false
	}
	s.failed = make(chan error, 1)
	failed := s.failed
	s.broken = false
	if s.slice == 0 { // choose SweepSlice only once, because it must be the same in every replay of the log
		s.slice = 1 + s.rng.IntN(3)
	}
	o := jetstream.Options{
		Account: srv.Account(), Dir: s.m.dir, FS: s.m.fs(), SyncInterval: s.relaxed,
		SegmentSize: 16 << 10 << s.rng.IntN(3), WALBudget: 32 << 10, TableBudget: 16 << 10, SweepSlice: s.slice,
		OnFail: func(err error) { failed <- err },
	}
	if s.journal != nil {
		s.journal.slice = s.slice
		o.FS = archiver{o.FS, s.t, s.m}
	}
	s.e, err = jetstream.Open(o)
	if err != nil {
		s.logf("open: %v", err)
		if !s.m.off.Load() && !s.m.faulty() {
			s.fail("the store cannot be opened: %w", err)
		}
		s.counts.Errors++
		return false
	}
	s.far = make(farOrigin, 4)
	s.e.SetLinkFeed(s.far)
	s.started, s.sentBefore = time.Now().UnixNano(), maps.Clone(s.sent)
	s.srv, s.pub = srv, srv.Account().NewPublisherFor(&broker.ClientInfo{ID: 1})
	s.replies, s.arrived, s.deliver, s.waiting = nil, nil, nil, map[int]*op{}
	s.inboxes = map[string]*broker.Subscription{}
	sub, err := srv.Account().Handle("_SIM.R.*", s.onReply)
	if err != nil {
		s.fail("%v", err)
	}
	s.inboxes[""] = sub
	return true
}

// onReply runs on the engine's goroutines. It ignores replies after a power cut, because a real
// node could not have sent them.
func (s *sim) onReply(m *broker.Msg) {
	id, _ := strconv.Atoi(string(m.Subject[len("_SIM.R."):]))
	if s.m.off.Load() {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	o := s.waiting[id]
	if o == nil {
		o = &op{id: id, text: "answered twice"}
	}
	delete(s.waiting, id)
	s.replies = append(s.replies, reply{op: o, data: slices.Clone(m.Data), at: time.Now()})
}

// recovered compares what the store holds after a start with the model.
func (s *sim) recovered(last bool) bool {
	// Some acknowledgements may have survived only in a checkpoint. Give the engine time to write
	// them to the log again.
	time.Sleep(time.Second)
	if s.settle(); s.over() {
		return false
	}
	o := s.observe()
	if s.settle(); o == nil || s.over() {
		return false
	}
	if !s.match(o) {
		return false
	}
	for name, d := range s.durable {
		st := s.base.streams[name]
		if st != nil && st.life == d.life && st.last < d.last {
			s.fail("stream %s: sequence %d was durable, the last one is %d", name, d.last, st.last)
		}
	}
	clear(s.durable)
	for _, st := range o.streams {
		s.counts.Read += len(st.msgs)
	}
	for _, st := range s.tail.streams {
		for name := range st.consumers {
			s.inbox(st.cfg.Name, name)
		}
	}
	for name, e := range s.edges {
		if st := s.tail.streams["HUB"]; st != nil {
			p := st.positions[name]
			e.inc, e.through, e.chain = max(p.Incarnation, 1), p.Through, p.Chain
		} else {
			e.inc, e.through = 1, 0
		}
		if e.through == 0 {
			e.chain = exportdata.Seed(e.uid, e.inc, 1)
		}
	}
	return s.err == nil
}

// match finds the prefix of the issued operations that produces the observed state. The result
// becomes the model of both the durable and the acknowledged state.
func (s *sim) match(o *observed) bool {
	w, first, previous := s.base, "", ""
	for i := 0; ; i++ {
		at, d := w, w.differs(o, s.slack(), false)
		if i < s.sure {
			d = "too little is there, though the power did not fail"
		}
		if first == "" {
			first = d
		}
		if d != "" && s.relaxed > 0 {
			at = s.ahead(w, o, s.ops[i:])
		}
		if i < s.sure {
			at = nil
		}
		if d == "" || at != nil && at != w {
			at.differs(o, s.slack(), true)
			s.logf("recovered: %d of %d operations that were not sure to be there", i, len(s.ops))
			s.counts.Lost += len(s.ops) - i
			s.base, s.tail, s.ops, s.done, s.sure = at, at, nil, 0, 0
			at.begin(s.started)
			if s.relaxed > 0 {
				s.tail = at.clone()
			}
			return true
		}
		if d != previous {
			s.logf("not the state after %d operations: %s", i, d)
			previous = d
		}
		if i == len(s.ops) {
			s.fail("what was acknowledged is not what is there: %s; with everything that was tried: %s", first, d)
			return false
		}
		if o := s.ops[i]; !o.void {
			o.apply(w)
		}
	}
}

// ahead looks for a model that matches the engine's state o. It applies the stream creations and
// deletions in ops to a copy of w, one at a time, and returns the first result that matches, or
// nil. That is needed because with a sync interval the catalog can reach the disk before the log
// does.
func (s *sim) ahead(w *world, o *observed, ops []*op) *world {
	w = w.clone()
	for _, m := range ops {
		if m.meta && !m.void {
			m.apply(w)
			if w.differs(o, s.slack(), false) == "" {
				return w
			}
		}
	}
	return nil
}

// span is one period of the node's uptime, from begin to end on the wall clock. aged is an upper
// bound of the time at begin on the clock by which messages age.
type span struct{ begin, end, aged int64 }

// turn runs after a restart, and updates the upper bound of the clock by which messages age. The
// node may continue that clock from any moment since its last clean stop, because a power cut can
// lose the values saved later. The downtime is added only if it is at most a day.
func (s *sim) turn(wall int64) {
	const day = int64(24 * time.Hour)
	aged := int64(0)
	for _, l := range s.spans {
		aged = max(aged, l.aged+l.end-l.begin)
		if wall >= l.begin && wall-l.end <= day {
			aged = max(aged, l.aged+wall-l.begin)
		}
		if wall < l.end || wall-l.begin > day {
			s.oldIDs = s.count
		}
	}
	if len(s.spans) == 0 {
		aged = wall
	}
	s.lead = aged - wall
	s.spans = append(s.spans, span{wall, wall, aged})
}

func (s *sim) slack() *slack {
	return &slack{
		now: time.Now().UnixNano() + s.lead,
		maybe: func(stream string, life int, consumer string, seq uint64) bool {
			return s.sent[ackKey(stream, life, consumer, seq)]
		},
	}
}

func ackKey(stream string, life int, consumer string, seq uint64) string {
	return fmt.Sprint(stream, "/", life, "/", consumer, "/", seq)
}

// observe reads everything that the engine holds.
func (s *sim) observe() *observed {
	o := &observed{streams: map[string]*ostream{}}
	for _, st := range s.e.Streams() {
		if st.Name() == mixed {
			continue // the model does not cover this stream, so any state is acceptable
		}
		os := &ostream{cfg: st.Config(), state: st.State(), positions: map[string]command.Position{}, consumers: map[string]uint64{}}
		err := st.Range(0, func(m storage.Message) bool {
			os.msgs = append(os.msgs, m)
			return true
		})
		if err != nil && !s.over() {
			s.fail("reading stream %s: %v", st.Name(), err)
			return nil
		}
		for key, p := range st.Positions() {
			edge, _, _ := strings.Cut(key, "/")
			os.positions[edge] = p
		}
		for _, info := range st.ConsumerInfos() {
			os.consumers[info.Name] = info.NumPending + uint64(info.NumAckPending)
		}
		os.holds = st.Holds()
		o.streams[st.Name()] = os
	}
	return o
}

// settle waits for the engine and processes the responses received so far.
func (s *sim) settle() {
	synctest.Wait()
	select {
	case err := <-s.failed:
		s.broken = true
		s.logf("the storage failed: %v", err)
		if !s.m.off.Load() && !s.m.faulty() {
			s.fail("the storage failed: %w", err)
		}
	default:
	}
	s.mu.Lock()
	err := s.checkErr
	s.checkErr = nil
	s.mu.Unlock()
	if err != nil && !s.broken {
		s.broken = true // treat the engine as failed, as it would be if a checkpoint that it started itself had failed
		s.logf("checkpoint: %v", err)
		if !s.m.off.Load() && !s.m.faulty() {
			s.fail("checkpoint: %w", err)
		}
	}
	for {
		s.mu.Lock()
		if len(s.replies) == 0 {
			s.mu.Unlock()
			break
		}
		r := s.replies[0]
		s.replies = s.replies[1:]
		s.mu.Unlock()
		s.answered(&r)
	}
	s.mu.Lock()
	arrived := s.arrived
	s.arrived = nil
	s.mu.Unlock()
	if n := len(arrived); n > 0 {
		seqs := make([]uint64, n)
		for i := range arrived {
			seqs[i] = arrived[i].msg.Seq
		}
		s.logf("delivered to %s/%s, ...: %v", arrived[0].stream, arrived[0].consumer, seqs)
	}
	for i := range arrived {
		s.delivered(&arrived[i])
	}
	if s.base == s.tail {
		s.ops, s.done = s.ops[s.done:], 0
	}
}

// delivered processes a message that a consumer delivered.
func (s *sim) delivered(d *delivery) {
	st := s.tail.streams[d.stream]
	if st == nil {
		return
	}
	s.counts.Delivered++
	m := st.find(d.msg.Seq)
	switch {
	case d.msg.Seq > st.last:
		s.fail("consumer %s of %s got message %d, but %d is the last one", d.consumer, d.stream, d.msg.Seq, st.last)
	case m != nil && (string(m.Data) != string(d.msg.Data) || m.Subject != d.msg.Subject || string(m.Header) != string(d.msg.Header)):
		s.fail("consumer %s of %s got message %d as %s, want %s", d.consumer, d.stream, d.msg.Seq, show(&d.msg), show(m))
	case st.consumers[d.consumer] != nil && st.consumers[d.consumer][d.msg.Seq]:
		s.fail("consumer %s of %s got message %d again, which it has acknowledged", d.consumer, d.stream, d.msg.Seq)
	}
	s.deliver = append(s.deliver, *d)
}

// answered processes one response.
func (s *sim) answered(r *reply) {
	o := r.op
	o.replied = true
	if s.err != nil || o.apply == nil && o.check == nil {
		return
	}
	var a answer
	a.in = r.in
	if r.in == nil && len(r.data) > 0 {
		if err := json.Unmarshal(r.data, &a); err != nil {
			s.fail("op %d (%s): answer %q: %v", o.id, o.text, r.data, err)
			return
		}
	}
	i := slices.Index(s.ops, o)
	if kind := s.refusal(&a); kind != applied {
		o.void = kind == refused && !o.ran
		s.counts.Refused++
		if o.refused != nil {
			o.refused()
		}
		s.logf("op %d refused: %s %+v", o.id, r.data, r.in)
		if kind == refused && s.m.wasFull.Load() && !s.m.full.Load() && r.at.Sub(s.m.roomSince) > resumeWithin {
			s.fail("op %d (%s) is refused %v after there was room: %s %+v", o.id, o.text, r.at.Sub(s.m.roomSince), r.data, r.in)
		}
		if kind == unknown && !s.over() {
			s.fail("op %d (%s) is refused for no reason: %s %+v", o.id, o.text, r.data, r.in)
		}
		return
	}
	if i >= 0 {
		// The response shows that this operation is in the log, and so are all earlier ones. Apply
		// them to the model.
		for _, before := range s.ops[s.done:max(i+1, s.done)] {
			if !before.void {
				s.run(before)
			}
		}
		s.done = max(s.done, i+1)
	}
	s.counts.Acked++
	if o.check != nil && o.ran {
		if d := o.check(o, &a); d != "" {
			s.fail("op %d (%s): answer %s %+v: %s", o.id, o.text, r.data, r.in, d)
		}
	}
}

// Whether an operation reached the log, according to its response.
const (
	applied = iota // it reached the log, regardless of the result
	refused        // it did not reach the log
	unknown        // the storage has failed
)

func (s *sim) refusal(a *answer) int {
	if a.in != nil {
		switch err := a.in.err; {
		case err == nil, errors.Is(err, command.ErrOutOfOrder), errors.Is(err, command.ErrStaleIncarnation), errors.Is(err, command.ErrDiverged):
			return applied
		case errors.Is(err, api.ErrInsufficientResources):
			return refused
		}
		return unknown
	}
	if a.Error == nil {
		return applied
	}
	switch a.Error.ErrCode {
	case api.ErrStreamWrongLastSequence.ErrCode, api.ErrSequenceNotFound.ErrCode:
		return applied
	case api.ErrInsufficientResources.ErrCode:
		return refused
	case api.ErrStreamCreate.ErrCode:
		if s.m.faulty() || s.m.wasFull.Load() {
			return refused // the stream's file could not be created
		}
	case api.ErrStreamStoreFailed.ErrCode:
		if strings.HasPrefix(a.Error.Description, "maximum ") {
			return applied
		}
	}
	return unknown
}

// faulty reports whether a disk error was injected since the node last started.
func (m *machine) faulty() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.fault
}

// resumeWithin is the time within which the engine must recover once a full disk has space.
const resumeWithin = 5 * time.Second

// resumes frees space on a full disk, and waits until the engine must accept messages again. Any
// later refusal fails the test.
func (s *sim) resumes() {
	if s.m.full.Load() {
		s.settle()
		s.m.makeRoom()
		s.logf("the disk is full: false")
	}
	time.Sleep(resumeWithin + time.Second)
	s.settle()
	for range 5 {
		if !s.over() && s.pick(takes) != nil {
			s.publish()
		}
	}
	s.settle()
}

// stop ends the node, with a clean shutdown if clean is set. It reports whether the shutdown was
// clean.
func (s *sim) stop(clean bool) bool {
	if clean {
		s.quiesce()
	}
	s.running.Wait()
	s.settle()
	if clean = clean && !s.over(); !clean {
		s.m.powerOff()
		if s.sweeping() {
			s.counts.InSweep++
			s.logf("in the midst of a sweep")
		}
	}
	err := s.e.Close()
	if err != nil && clean {
		s.fail("closing: %w", err)
	}
	s.settle()
	s.broken = false
	return clean
}

// sweeping reports whether the engine still stores messages that no consumer needs.
func (s *sim) sweeping() (yes bool) {
	es, ok := s.e.Stream("WANT")
	if !ok {
		return false
	}
	m := &mstream{cfg: es.Config()}
	infos := es.ConsumerInfos()
	_ = es.Range(0, func(msg storage.Message) bool { // ignore errors, because the node may already have lost power or failed
		yes = !slices.ContainsFunc(infos, func(c *api.ConsumerInfo) bool { return m.wants(c.Name, msg.Subject) })
		return !yes
	})
	return yes
}

// quiesce waits until all issued operations have their responses.
func (s *sim) quiesce() {
	for range 600 {
		s.settle()
		if s.over() || !slices.ContainsFunc(s.ops, func(o *op) bool { return !o.replied }) {
			return
		}
		time.Sleep(100 * time.Millisecond)
	}
	for _, o := range s.ops {
		if !o.replied {
			s.fail("op %d (%s) is not answered within a minute", o.id, o.text)
		}
	}
}

// inbox subscribes to the deliveries for a consumer's pull requests, and returns the subject.
func (s *sim) inbox(stream, consumer string) string {
	subject := "_SIM.D." + stream + "." + consumer
	if s.inboxes[subject] == nil {
		sub, err := s.srv.Account().Handle(subject, func(m *broker.Msg) {
			if len(m.Reply) == 0 || s.m.off.Load() {
				return // ignore status messages
			}
			d := delivery{stream: stream, consumer: consumer, reply: string(m.Reply)}
			d.msg = storage.Message{Subject: string(m.Subject), Header: slices.Clone(m.Header), Data: slices.Clone(m.Data)}
			d.msg.Seq, _ = strconv.ParseUint(strings.Split(d.reply, ".")[5], 10, 64)
			s.mu.Lock()
			defer s.mu.Unlock()
			s.arrived = append(s.arrived, d)
		})
		if err != nil {
			s.fail("%v", err)
		}
		s.inboxes[subject] = sub
	}
	return subject
}
