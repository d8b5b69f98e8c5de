package jetstream

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"
	"unsafe"

	"petiole/internal/broker"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/consumer"
	"petiole/internal/jetstream/space"
	"petiole/storage"
)

// sink carries out the effects of one consumer's machine. All of it runs under
// the stream's lock; the stream's publisher is flushed before that is released.
type sink struct {
	s     *Stream
	entry *consumerEntry
}

func (k *sink) Deliver(subject string, reply []byte, m *storage.Message) {
	k.s.pub.Deliver(subject, m.Subject, reply, m.Header, m.Data)
}

func (k *sink) Status(subject, reply string, header []byte) {
	k.s.pub.Publish(subject, reply, header, nil)
}

// A record for which the log has no room waits until there is, and those after it
// behind it: the machine's state is ahead of the log all the while, and whoever
// waits for its answer gets that when the log has the record.
func (k *sink) Record(cmd []byte, ackReply string) {
	c := k.entry
	if len(c.waiting) == 0 && !space.Missing(k.s.record(cmd, ackReply)) {
		return // done, or the log has failed or is closed, which others report
	}
	c.waiting = append(c.waiting, waitingRecord{bytes.Clone(cmd), ackReply})
	c.octets += len(cmd) + len(ackReply)
	k.s.arm(k.s.e.clock.Moment().Add(space.Retry))
}

// waitingRecord is a record of a consumer that waits for room in the log.
type waitingRecord struct {
	cmd   []byte
	reply string // who gets an answer when it is durable; empty: nobody
}

// maxWaiting is how many octets of records of a consumer may wait for room. Beyond
// it nothing is delivered, and no acknowledgement taken.
const maxWaiting = 1 << 20

func (c *consumerEntry) overdue() bool { return c.octets >= maxWaiting }

// record proposes a consumer's record.
func (s *Stream) record(cmd []byte, ackReply string) error {
	var tag any
	if ackReply != "" {
		tag = &ackTag{reply: ackReply}
	}
	err := s.e.order.ProposeLazy(s.group, tag, cmd)
	if err == nil && tag != nil {
		s.e.order.Kick()
	}
	return err
}

func (k *sink) Interest(subject string) bool { return k.s.acc.HasInterest(subject) }

func (k *sink) Listens(subject, group string) bool { return k.s.acc.Listens(subject, group) }

func (k *sink) Congested(subject string) bool {
	return k.s.e.async.full() || k.entry.overdue() || k.s.pub.Congested(subject)
}

func (k *sink) Advisory(subject string, a *api.ConsumerAdvisory) {
	if a.Reason == consumer.ReasonDamaged {
		k.s.e.log.Error("a consumer passes over a message that is damaged on disk; delete the message to be rid of it",
			"stream", k.s.id().String(), "consumer", a.Consumer, "seq", a.StreamSeq)
	}
	k.s.acc.announceBy(k.s.pub, a.Type, subject, a)
}

func (k *sink) Acked(seq uint64, logged bool) {
	if logged {
		k.s.acked = append(k.s.acked, seq)
		return
	}
	s := k.s
	s.unlogged = append(s.unlogged, seq)
}

// recordAgain proposes what has waited for room in the log. The caller holds the
// lock.
func (s *Stream) recordAgain() {
	for _, c := range s.consumers {
		n := 0
		for n < len(c.waiting) && !space.Missing(s.record(c.waiting[n].cmd, c.waiting[n].reply)) {
			c.octets -= len(c.waiting[n].cmd) + len(c.waiting[n].reply)
			n++
		}
		c.waiting = slices.Delete(c.waiting, 0, n)
		if len(c.waiting) > 0 {
			s.arm(s.e.clock.Moment().Add(space.Retry))
		} else {
			c.waiting = nil
		}
	}
}

// settleUnlogged has messages removed that consumers without durable state are
// done with; those for which the log has no room, later. The caller holds the
// lock, and is not within a machine.
func (s *Stream) settleUnlogged() {
	for len(s.unlogged) > 0 {
		seqs := s.unlogged
		s.unlogged = nil
		for i, seq := range seqs {
			if !s.unwanted(seq) {
				continue
			}
			rec := (&command.Acked{Seq: seq}).AppendTo(nil)
			if s.memory {
				if _, err := s.applyMemory(rec); err != nil {
					s.e.fail(err)
					return
				}
				continue
			}
			if err := s.e.order.ProposeLazy(s.group, nil, rec); space.Missing(err) {
				s.unlogged = seqs[i:] // nor is there for the others
				s.arm(s.e.clock.Moment().Add(space.Retry))
				return
			} // else it fails with the log, which others report
		}
	}
}

// startConsumer makes a consumer live. The caller holds the lock.
func (s *Stream) startConsumer(c *consumerEntry, now time.Time) {
	if s.stopped {
		return
	}
	if c.logged != nil {
		c.m = c.logged.Clone()
	}
	c.m.Start(now)
	s.watchInterest(c)
	if !s.pumping {
		s.pumping = true
		wake, term := s.wake, s.terms
		s.e.spawn(func() { s.pump(wake, term) })
	}
	s.arm(c.m.Deadline())
	s.wakePump(c)
}

// watchInterest tells a push consumer when its deliver subject gains or loses
// listeners. The caller holds the lock.
func (s *Stream) watchInterest(c *consumerEntry) {
	to := listener{c.m.Config().DeliverSubject, c.m.Config().DeliverGroup}
	if c.cancel != nil {
		if c.watched == to {
			return
		}
		c.cancel()
		c.cancel = nil
	}
	if to.subject == "" {
		return
	}
	c.watched = to
	listens := func() bool { return s.acc.Listens(to.subject, to.group) }
	// Whoever changes interest may hold the lock of any stream, this one's too.
	c.cancel = s.acc.WatchListeners(to.subject, to.group, func(bool) {
		s.e.interest.add(0, func() {
			s.withConsumer(c, func(now time.Time) {
				if c.watched == to {
					c.m.InterestChanged(now, listens())
				}
			})
		})
	})
	c.m.InterestChanged(s.e.clock.Moment(), listens())
}

// listener is what a push consumer delivers to.
type listener struct{ subject, group string }

// withConsumer runs an input of a consumer and delivers what follows from it.
func (s *Stream) withConsumer(c *consumerEntry, input func(now time.Time)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !c.gone {
		s.input(c, input)
	}
}

// input is withConsumer for a caller that holds the lock.
func (s *Stream) input(c *consumerEntry, input func(now time.Time)) {
	if !s.live {
		return
	}
	now := s.e.clock.Moment()
	input(now)
	if c.m.Pump(now) {
		s.wakePump(c)
	}
	s.settleUnlogged()
	s.arm(c.m.Deadline())
	s.pub.Flush()
}

// wakePump has a consumer deliver, or all if c is nil. The caller holds the lock.
func (s *Stream) wakePump(c *consumerEntry) {
	if len(s.consumers) == 0 || !s.live {
		return
	}
	s.ready.add(c)
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// holdDelivery keeps a consumer that is being created from delivering until release is
// called: who creates it learns of it before its messages come.
func (s *Stream) holdDelivery(name string) (release func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.unanswered == nil {
		s.unanswered = make(map[string]struct{})
	}
	s.unanswered[name] = struct{}{}
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.unanswered, name)
		if c := s.consumers[name]; c != nil {
			s.wakePump(c)
		}
	}
}

// pump delivers to the consumers of a stream as messages come in, beside the
// goroutine that commits, until the stream's term ends.
func (s *Stream) pump(wake <-chan struct{}, term int) {
	r := pumpRound{term: term}
	for range wake {
		for more := true; more; more = r.more || len(r.left) > 0 {
			if !s.deliver(&r) {
				return
			}
		}
	}
}

// pumpRound is one look at the consumers of a stream that may have something to deliver.
type pumpRound struct {
	list, left []*consumerEntry
	more       bool // some have more to deliver
	term       int
}

// readyConsumers are those that may have something to deliver. With thousands of consumers
// on a stream it is much to look at all of them for what concerns one.
type readyConsumers struct {
	all  bool
	list []*consumerEntry
}

// add adds a consumer, or all if c is nil.
func (r *readyConsumers) add(c *consumerEntry) {
	switch {
	case c == nil:
		r.all = true
	case !c.ready:
		c.ready = true
		r.list = append(r.list, c)
	}
}

// take appends them to list and forgets them.
func (r *readyConsumers) take(list []*consumerEntry, consumers map[string]*consumerEntry) []*consumerEntry {
	if r.all {
		list = slices.AppendSeq(list, maps.Values(consumers))
	} else {
		list = append(list, r.list...)
	}
	for _, c := range r.list {
		c.ready = false
	}
	clear(r.list)
	r.all, r.list = false, r.list[:0]
	return list
}

// pumpTime is for how long consumers deliver before the goroutine that commits, and
// others, can have the lock.
const pumpTime = 5 * time.Millisecond

// deliver goes on with a round, or begins one. It reports false once the stream has stopped.
func (s *Stream) deliver(r *pumpRound) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.live || s.terms != r.term {
		return false
	}
	if len(r.left) == 0 {
		clear(r.list)
		r.list, r.more = s.ready.take(r.list[:0], s.consumers), false
		r.left = r.list
	}
	now, began := s.e.clock.Moment(), time.Now()
	for len(r.left) > 0 && time.Since(began) < pumpTime {
		c := r.left[0]
		r.left = r.left[1:]
		if _, held := s.unanswered[c.m.Name()]; c.gone || held {
			continue
		}
		if c.m.Pump(now) {
			s.ready.add(c)
			r.more = true
		}
		s.arm(c.m.Deadline())
	}
	s.settleUnlogged()
	s.pub.Flush()
	return true
}

// applyConsumer applies a consumer's command. The caller holds the lock.
func (s *Stream) applyConsumer(rec []byte, tag any) error {
	var res callResult
	res.stream = s
	switch command.KindOf(rec) {
	case command.KindConsumerCreate:
		var c command.ConsumerCreate
		if err := c.Decode(rec); err != nil {
			return err
		}
		var cfg api.ConsumerConfig
		if err := json.Unmarshal(c.Config, &cfg); err != nil {
			return fmt.Errorf("%w: configuration of consumer %q: %v", command.ErrMalformed, c.Name, err)
		}
		refiltered := s.putConsumer(c.Name, &cfg, time.Unix(0, c.Created).UTC())
		s.noteConsumer(c.Name)
		if refiltered {
			if err := s.loseInterest(); err != nil {
				return err
			}
		}
	case command.KindConsumerState:
		if err := s.applyState(rec); err != nil {
			return err
		}
	case command.KindConsumerDelete:
		var c command.ConsumerDelete
		if err := c.Decode(rec); err != nil {
			return err
		}
		if err := s.dropConsumer(c.Name, c.Created, &res); err != nil {
			return err
		}
	default:
		name, err := command.ConsumerName(rec)
		if err != nil {
			return err
		}
		c := s.consumers[string(name)]
		if c == nil {
			break // deleted meanwhile
		}
		if err := c.apply(rec); err != nil {
			return err
		}
		if err := s.settleAcked(); err != nil {
			return err
		}
		if s.live && c.split() {
			c.m.SyncFloor(c.logged)
		}
		if command.KindOf(rec) == command.KindConsumerReset { // what it passes over
			if err := s.loseInterest(); err != nil {
				return err
			}
			if s.live {
				s.arm(c.m.Deadline())
			}
		}
	}
	switch tag := tag.(type) {
	case *call:
		tag.fn(res)
	case *ackTag:
		s.acc.answers().Publish(tag.reply, "", nil, nil)
	}
	return nil
}

// settleAcked removes messages that logged acknowledgements made superfluous.
func (s *Stream) settleAcked() error {
	for _, seq := range s.acked {
		if err := s.dropUnwanted(seq); err != nil {
			return err
		}
	}
	s.acked = s.acked[:0]
	return nil
}

// noteConsumer brings the meta machine's record of a consumer up to date. The
// caller holds the lock.
func (s *Stream) noteConsumer(name string) {
	if s.memory {
		return
	}
	var r *catalog.Consumer
	if c := s.consumers[name]; c != nil {
		if !c.m.Durable() {
			return
		}
		r = &catalog.Consumer{Config: *c.m.Config(), Created: c.m.Created().UnixNano()}
	}
	s.e.book.PutConsumer(uint64(s.group), name, r)
	s.e.wakeHousekeeper()
}

// putConsumer creates a consumer or gives it a new configuration; it reports whether
// one that exists got other filters. The caller holds the lock.
func (s *Stream) putConsumer(name string, cfg *api.ConsumerConfig, created time.Time) (refiltered bool) {
	now := s.e.clock.Moment()
	if c := s.consumers[name]; c != nil {
		refiltered = !slices.Equal(c.m.Config().Filters(), cfg.Filters())
		c.update(now, cfg)
		if s.live {
			s.watchInterest(c)
			s.arm(c.m.Deadline())
			s.wakePump(c)
		}
		return refiltered
	}
	c := s.newEntry()
	if c.m = consumer.New(name, cfg, created, s.env(c.sink)); c.m.Durable() {
		c.logged = c.m
	}
	s.consumers[name] = c
	s.observe()
	if s.live {
		s.startConsumer(c, now)
	}
	return false
}

// dropConsumer deletes a consumer, if it is the one created at that time (0:
// whichever). The caller holds the lock.
func (s *Stream) dropConsumer(name string, created int64, res *callResult) error {
	c := s.consumers[name]
	if c == nil || created != 0 && c.m.Created().UnixNano() != created {
		res.err = api.ErrConsumerNotFound
		return nil
	}
	c.gone = true
	if c.cancel != nil {
		c.cancel()
	}
	if s.live {
		c.m.Deleted()
		s.pub.Flush()
	}
	delete(s.consumers, name)
	s.lost[name] = struct{}{}
	if c.m.Durable() {
		s.noteConsumer(name)
	}
	s.observe()
	return s.beginSweep()
}

// changeConsumer creates, updates, resets or deletes a consumer by a command, through
// the log if logged is set or its state is kept there.
func (s *Stream) changeConsumer(rec []byte, logged bool) (callResult, error) {
	if !logged {
		if res, done, err := s.changeUnlogged(rec); done {
			return res, err
		}
	}
	return s.e.propose(s.group, rec)
}

// changeUnlogged carries a command out at once, unless the consumer's state is kept in
// the log, as it may be from one moment to the next when the stream's retention changes.
func (s *Stream) changeUnlogged(rec []byte) (res callResult, done bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stopped {
		res.err = api.ErrStreamNotFound
		return res, true, nil
	}
	if name, err := command.ConsumerName(rec); err != nil {
		return res, true, err
	} else if c := s.consumers[string(name)]; c != nil && c.m.Durable() {
		return res, false, nil
	}
	err = s.applyConsumer(rec, &call{fn: func(r callResult) { res = r }})
	if err == nil {
		s.afterApply()
	}
	return res, true, err
}

// removeConsumer deletes a consumer, if it is the one created at that time
// (zero: whichever).
func (e *Engine) removeConsumer(s *Stream, name string, created time.Time) error {
	s.mu.Lock()
	c := s.consumers[name]
	s.mu.Unlock()
	if c == nil {
		return api.ErrConsumerNotFound
	}
	cmd := command.ConsumerDelete{Name: name}
	if !created.IsZero() {
		cmd.Created = created.UnixNano()
	}
	r, err := s.changeConsumer(cmd.Append(nil), false)
	if err = firstError(r, err); err == nil {
		s.consumerAction(api.ConsumerDeleteSubject, name, api.ActionDeleted)
	}
	return err
}

// consumer returns the consumer of that name.
func (s *Stream) consumer(name string) *consumerEntry {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.consumers[name]
}

// view returns b as a string that must not outlive it.
func view(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

// onAck takes acknowledgements: messages to the reply subjects of messages
// delivered. What the server itself sends there acknowledges nothing.
func (e *Engine) onAck(acc *account, m *broker.Msg) {
	if m.Origin == broker.FromServer {
		return
	}
	if !e.ack(acc, m) {
		m.Decline()
		return
	}
	if e.ackCount.Add(1)%64 == 0 && e.order.Backlog() > ackBacklog {
		_ = e.order.Commit() // a log that has failed says so itself
	}
}

// ackBacklog is how many records may wait to be applied before those who
// acknowledge have to: their records are so small that MaxPending does not hold
// them back, and each publish waits until those before it have been applied.
const ackBacklog = 1024

// ack reports whether there is a consumer that takes the acknowledgement.
func (e *Engine) ack(acc *account, m *broker.Msg) bool {
	streamName, consumerName, ref, ok := consumer.ParseAck(view(m.Subject))
	if !ok {
		return false
	}
	s, ok := acc.stream(streamName)
	if !ok {
		return false
	}
	data, reply := m.Data, string(m.Reply) // "+NXT" carries a pull request, which is kept
	next := bytes.HasPrefix(data, []byte("+NXT"))
	s.mu.Lock()
	c := s.consumers[consumerName]
	ok = c != nil && c.m.Config().AckPolicy != api.AckNone && (!acc.shares(m) || s.meant(c, ref))
	if ok && !next {
		s.ack(c, ref, data, reply)
	}
	s.mu.Unlock()
	if ok && next { // a pull request as well
		m.Later(func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.ack(c, ref, data, reply)
		})
	}
	return ok
}

// shares reports whether another account or server gets the acknowledgement as well, or the
// client is of one. Its stream and consumer may have the same names.
func (a *account) shares(m *broker.Msg) bool {
	return a.Clustered() || m.Client != nil && m.Client.Account != a.Name() || a.Asks(view(m.Subject))
}

// meant reports whether an acknowledgement is for a message of this stream, by its time.
// One that is gone can be acknowledged by itself: nothing is lost with that. The caller
// holds the lock.
func (s *Stream) meant(c *consumerEntry, ref consumer.AckRef) bool {
	m, err := s.store.Load(ref.Seq)
	if err != nil {
		return c.m.Config().AckPolicy == api.AckExplicit
	}
	return m.Time == ref.Time
}

// ack hands an acknowledgement to a consumer. The caller holds the lock.
func (s *Stream) ack(c *consumerEntry, ref consumer.AckRef, data []byte, reply string) {
	if !c.gone && !c.overdue() {
		s.input(c, func(now time.Time) { c.m.Ack(now, ref, data, reply) })
	}
}

// onFlow takes answers to flow control, which clients give.
func (e *Engine) onFlow(acc *account, m *broker.Msg) {
	if m.Origin == broker.FromServer {
		return
	}
	tokens := bytes.Split(m.Subject, []byte{'.'})
	if len(tokens) < 5 {
		return
	}
	s, ok := acc.stream(string(tokens[2]))
	if !ok {
		return
	}
	if c := s.consumer(string(tokens[3])); c != nil {
		subject := string(m.Subject)
		s.withConsumer(c, func(now time.Time) { c.m.FlowReply(now, subject) })
	}
}
