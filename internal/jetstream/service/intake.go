package service

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/batch"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/requests"
	"petiole/internal/jetstream/space"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
)

// Intake receives messages from clients and edges, checks them and proposes them. For a file stream
// it takes no lock.
type Intake struct {
	*term
	ages   *ages
	fast   *batch.Fast
	atomic *batch.Atomic

	leftOut   atomic.Uint64 // number of exported or copied messages that the stream's settings rejected since leftOutAt
	leftOutAt atomic.Int64  // time of the last warning about such rejected messages, Unix nanoseconds

	handover handover
	gate     Gate
	lastTime atomic.Int64 // the stream's latest timestamp

	unflushed atomic.Bool // it is listed in [Unflushed]

	// Guarded by the lock.
	subs    []*broker.Subscription
	scratch []byte
}

func newIntake(t *term, ages *ages) *Intake {
	s := &Intake{term: t, ages: ages}
	s.lastTime.Store(t.r.Store.State().LastTime)
	s.fast = batch.NewFast(t.r.ID.Name, &t.env.Batches.fast, func(reply, doc []byte) { t.acc.PublishBytes(reply, nil, nil, doc) })
	s.atomic = batch.NewAtomic(&t.env.Batches.atomic, s.checkSpace, s.batchAbandoned)
	return s
}

// subscribe replaces the stream's subscriptions with ones for its configured subjects. It does so
// atomically, so that no publish is missed in between. The caller holds the lock.
func (in *Intake) subscribe() (err error) {
	cfg := in.r.Machine.Config()
	in.handover.possible.Store(cfg.IsCapture())
	in.handover.subjects.Store(new(cfg.Intake()))
	if in.env.Inherits != nil && in.env.Inherits(in.r.ID) { // the stream is taking over another stream's subjects, and Inherit will subscribe when that is done
		return nil
	}
	if cfg.IsCapture() && !in.acc.Clustered() { // its exceptions may have changed
		in.subs = in.acc.Replace(in.subs, in.handler())[0]
		return nil
	}
	handler := broker.Handler(in.onPublish)
	if cfg.Intake().Yields() { // an edge's snapshot, restored in a cluster, must not answer requests to the server
		handler = in.handler().Handler
	}
	if in.subs, err = in.acc.ResubscribeLeader(in.subs, cfg.Subjects, in.r.ID.Name, rank(in.r.Created, in.env.Term), in.gated(handler)); err != nil {
		return fmt.Errorf("stream %q: %w", in.r.ID.Name, err)
	}
	return nil
}

// rank returns the priority of a leader's subscriptions. It decides between nodes of a cluster that
// both subscribe for the same stream name: the more recently created stream wins, and then the
// higher term. So a node that has not yet seen a stream's deletion receives no messages meant for
// the recreated stream.
func rank(created time.Time, term uint64) uint64 { return uint64(created.Unix())<<32 + term }

func (in *Intake) close() {
	in.atomic.Close()
	in.fast.Close()
	in.handover.subjects.Store(nil)
	in.unsubscribe()
}

func (in *Intake) unsubscribe() {
	for _, sub := range in.subs {
		sub.Close()
	}
	in.subs = nil
}

// onPublish handles a message on one of the stream's subjects.
func (in *Intake) onPublish(m *broker.Msg) {
	if !in.acc.Enabled() || m.Origin == broker.FromServer && in.withholds(m) {
		m.Decline()
		return
	}
	if !m.Capture(in.r.ID.Name, !in.r.Config().NoAck, in.exports) {
		if isCapture := in.handover.possible.Load(); !isCapture { // a capture stream serves only its export
			m.ReportUncaptured()
		}
		return
	}
	if part, store := m.Join(in.r.ID.Name); !store {
		return
	} else if part != nil {
		in.Accept(m, part, in.storedHeader(m))
		return
	}
	if len(m.Header) > 0 && m.RepliesToResponseTopic() {
		m = m.WithoutReply()
	}
	if part := in.watchRefusal(m); part != nil {
		m.NoteWrite()
		in.Accept(m, part, in.storedHeader(m))
		return
	}
	if mayHoldLocks(m) {
		c := cloneMsg(m)
		in.env.Async.Add(msgSize(m), func() {
			in.Publish(c.Subject, c.Reply, c.Header, c.Data)
			in.env.Order.Kick()
		})
		return
	}
	if in.env.Acks == nil || len(m.Reply) == 0 || in.r.Config().NoAck {
		in.publishRelayed(m) // also during a stop, because its publisher would not send it again
		return
	}
	in.env.Acks.pass(in.publishRelayed, m) // a closed gate gives no response, like a stopped server
}

// publishRelayed proposes a message from a client or another server.
func (in *Intake) publishRelayed(m *broker.Msg) {
	in.awaitRepublished()
	m.NoteWrite()
	if t := m.Trace(); t != nil {
		in.publishTraced(m, t)
		return
	}
	if in.r.Memory && m.Origin == broker.FromClient && len(m.Reply) > 0 {
		in.env.Unflushed.add(in)
	}
	in.Publish(m.Subject, m.Reply, in.storedHeader(m), m.Data)
}

// storedHeader returns the header with which a published message is stored.
//
// A client may copy the origin headers of an exported message to several of its own. A sink would take
// those for repeats, so they get a mark. Each stream adds it, because any may come to feed a sink. What a
// stream on another node republishes is the original.
func (in *Intake) storedHeader(m *broker.Msg) []byte {
	header := broker.WithoutRequester(m.Header)
	if mayHoldLocks(m) || !hasOrigin(header) {
		return header
	}
	if to, _ := wire.HeaderValue(header, command.HeaderRepublished); bytes.Equal(to, m.Subject) && len(m.Reply) == 0 {
		return header
	}
	return withLastHeader(header, command.HeaderCopied, "true")
}

func hasOrigin(header []byte) bool {
	return bytes.Contains(header, []byte("\n"+command.HeaderSequence+":"))
}

// withLastHeader returns a copy of header that has key once, at its end.
func withLastHeader(header []byte, key, value string) []byte {
	return wire.WithHeader(nil, wire.WithoutHeader(nil, header, key), key, value)
}

// withholds applies [Env.Withholds] to one of the server's own messages.
func (in *Intake) withholds(m *broker.Msg) bool {
	if isCapture := in.handover.possible.Load(); !isCapture || in.env.Withholds == nil {
		return false
	}
	republished, _ := wire.HeaderValue(m.Header, requests.HeaderSubject)
	return in.env.Withholds(in.r.ID.Account, m.Target(), m.Subject, republished)
}

// mayHoldLocks reports whether m is one of the server's own messages. Those are handled later, because
// the sender may hold a lock or be applying records.
func mayHoldLocks(m *broker.Msg) bool { return m.Origin == broker.FromServer && !m.Relayed }

func (in *Intake) exports(m *broker.Msg) (selected, sent bool) {
	return in.env.Exports(in.r.ID, m.Subject)
}

// awaitRepublished blocks a publisher while the queue of republished messages is full. The
// republishing code itself cannot block.
func (in *Intake) awaitRepublished() {
	if in.r.Config().RePublish != nil && in.env.Async.Full() {
		in.env.Order.Kick()
		in.env.Async.Await()
	}
}

// msgSize estimates the memory that a queued message uses, in bytes.
func msgSize(m *broker.Msg) int {
	return len(m.Subject) + len(m.Reply) + len(m.Header) + len(m.Data) + 256
}

func cloneMsg(m *broker.Msg) *broker.Msg {
	return &broker.Msg{
		Subject: slices.Clone(m.Subject), Reply: slices.Clone(m.Reply),
		Header: slices.Clone(m.Header), Data: slices.Clone(m.Data),
	}
}

// Publish proposes a message. The slices are not retained.
func (in *Intake) Publish(subj, reply, header, data []byte) {
	if !in.handover.possible.Load() {
		in.publish(subj, reply, header, data)
	} else if heir := in.unlessForwarded(subj, func() { in.publish(subj, reply, header, data) }); heir != nil {
		heir.Publish(subj, reply, header, data)
	}
}

func (in *Intake) publish(subj, reply, header, data []byte) {
	cfg := in.r.Config()
	header, refused := in.expectedHistory(header)
	if refused != nil {
		in.refuse(reply, refused)
		return
	}
	if batch.IsFast(reply) {
		in.publishFast(cfg, subj, reply, header, data)
		return
	}
	if cfg.NoAck {
		reply = nil
	}
	if cfg.AllowAtomicPublish && !cfg.Sealed && len(header) > 0 && in.publishBatched(subj, reply, header, data) {
		return
	}
	refused = stream.CheckZone(cfg, header)
	if refused != nil {
		in.refuse(reply, refused)
		return
	}
	if wire.IsStrict(reply) && in.refusesID(subj, header, data) {
		in.refuse(reply, stream.ErrReusedID)
		return
	}
	refused = in.checkSpace(len(subj) + len(header) + len(data))
	if refused == nil {
		refused = in.admit()
	}
	if refused != nil {
		if !in.answerDuplicate(subj, reply, header, data) { // a duplicate is acknowledged instead of refused, because it needs no space
			in.r.Refused(string(subj), refused)
			in.refuse(reply, refused)
		}
		return
	}
	if in.r.Memory {
		in.publishMemory(subj, reply, header, data)
		return
	}
	tag, rec := in.deferredTag(subj, reply, header), recordPool.Get().(*record)
	if tag == nil {
		tag = proposal.NewPublish(in.acc, reply)
	}
	now := in.env.Clock.Now()
	in.ages.logClocks(now, false)
	header = in.withClock(subj, header, data, now)
	*rec = record{command.AppendPublishHead(rec[0][:0], now.UnixNano(), in.ages.steady(now), subj, len(header)), header, data}
	err := in.order.Propose(in.r.Group, tag, rec[:]...)
	if err != nil && in.relieveLog(err, len(subj)+len(header)+len(data)) {
		err = in.order.Propose(in.r.Group, tag, rec[:]...)
	}
	rec[1], rec[2] = nil, nil
	recordPool.Put(rec)
	if err != nil {
		in.r.Refused(string(subj), logRefusal(err))
		in.refuse(reply, logRefusal(err))
	}
}

// record holds the three parts of a Publish record until the log has copied them: the command's
// head, the message's header and its data. It is separate from the tag that stays with the
// proposal, so that its memory stays in the publishing CPU's cache.
type record [3][]byte

var recordPool = sync.Pool{New: func() any { return new(record) }}

// refusesID reports whether the ID in header now belongs to another payload, and counts that as a refusal.
func (in *Intake) refusesID(subj, header, data []byte) bool {
	now := in.ages.steady(in.env.Clock.Now())
	return in.r.RefusesID(string(subj), header, data, now)
}

// answerDuplicate acknowledges a message that the stream already has, and reports whether it did.
// It never acknowledges a message of an atomic batch, because the client would take that as the
// acknowledgement of the whole batch.
func (in *Intake) answerDuplicate(subj, reply, header, data []byte) bool {
	if len(header) == 0 || len(batchID(header)) > 0 {
		return false
	}
	in.r.Lock()
	seq, ok := in.r.Machine.Known(string(subj), header, data, in.ages.steady(in.env.Clock.Now()))
	res := stream.Result{Seq: seq, Duplicate: true, Differs: ok && in.r.Machine.Reuses(string(subj), header, data)}
	if ok = ok && !(res.Differs && in.r.Config().IsCapture()); ok {
		in.r.RepeatedLocked(string(subj), header, data)
	}
	in.r.Unlock()
	if ok && len(reply) > 0 {
		in.acc.PublishBytes(reply, nil, nil, in.acc.WithDomain(proposal.AppendAck(nil, in.r.ID.Name, reply, &res)))
	}
	return ok
}

// DuplicateSpan returns the stream's duplicate window, and how much of it the remembered IDs cover now.
func (in *Intake) DuplicateSpan() (window, span time.Duration) {
	in.r.Lock()
	defer in.r.Unlock()
	return in.r.Machine.DuplicateWindow(), in.r.Machine.DuplicateSpan(in.ages.steady(in.env.Clock.Now()))
}

// admit blocks until the memtables and the log are within their size limits. It also opens the
// stream's file, so that the apply goroutine does not have to. If that fails with a transient
// error, an unreplicated stream refuses the message. If the file is damaged or cannot be mapped for
// lack of address space, admit leaves that to the apply goroutine, which takes the stream offline.
func (in *Intake) admit() *api.Error {
	if in.r.Memory {
		return nil
	}
	in.env.Checkpointer.Pass(in.r.Table())
	if f := in.r.File(); !f.IsOpen() {
		in.env.Order.Kick() // commit earlier messages now, while their streams' files are still open
		if _, err := f.Acquire(); err == nil {
			f.Release()
		} else if !in.r.Replicated && space.Transient(err) && !space.NoAddresses(err) {
			return api.ErrInsufficientResources
		}
	}
	return nil
}

// checkSpace returns an error if n more bytes exceed the server's limit, the account's limit or the
// disk space. The status then says that the limit refuses messages.
func (in *Intake) checkSpace(n int) *api.Error { return in.findSpace(n, true) }

// findSpace is checkSpace. Unless report is set, it leaves the status alone.
func (in *Intake) findSpace(n int, report bool) *api.Error {
	memory := in.r.CountsAsMemory
	limit, used := in.env.Quota.Bounds(memory)
	exempt := in.r.Config().IsMQTT() // only its own limit and the disk bound such a stream
	if !exempt && limit > 0 && used+int64(n) > limit && used+int64(in.r.Growth(n)) > limit && !in.reclaimServer(n) {
		if report {
			in.env.Quota.Refuse(memory, n)
		}
		return api.ErrInsufficientResources
	}
	if replicas := in.r.Config().Replicas; !exempt && !in.acc.Room(memory, replicas, n) && !in.acc.Room(memory, replicas, in.r.Growth(n)) && !in.reclaimAccount(n) {
		if report {
			in.acc.Refuse(memory, replicas, n)
		}
		return api.ErrAccountResourcesExceeded
	}
	return in.checkDisk(n)
}

// checkDisk is checkSpace without the limits of the server and the account.
func (in *Intake) checkDisk(n int) *api.Error {
	if in.r.Unsettled() {
		return api.ErrInsufficientResources
	}
	if !in.r.Memory && (in.env.Space.Short.Load() || in.env.Space.Full.Load()) && !in.roomOnDisk(n) { // refuse the message: on a full disk, no checkpoint could move it from the log to the stream's file
		return api.ErrInsufficientResources
	}
	return nil
}

// refuse responds to a publish with an error.
func (in *Intake) refuse(reply []byte, refused *api.Error) {
	if len(reply) > 0 {
		in.acc.PublishBytes(reply, nil, nil, api.AppendPubErr(nil, in.r.ID.Name, refused))
	}
}

// logRefusal converts a failed proposal's error to the API error for the publisher.
func logRefusal(err error) *api.Error {
	if space.IsFull(err) || errors.Is(err, api.ErrInsufficientResources) {
		return api.ErrInsufficientResources
	}
	if errors.Is(err, api.ErrClusterNotAvail) {
		return api.ErrClusterNotAvail
	}
	return api.ErrStreamStoreFailed.With("err", err)
}

func (in *Intake) publishMemory(subject, reply, header, data []byte) {
	now := in.env.Clock.Now()
	in.ages.logClocks(now, false)
	header = in.withClock(subject, header, data, now)
	var room [128]byte
	head := command.AppendPublishHead(room[:0], now.UnixNano(), in.ages.steady(now), subject, len(header))
	in.storeInMemory(reply, head, header, data)
}

// storeInMemory applies and acknowledges a record of a memory stream. It returns false if the
// service is closed or the record fails.
func (in *Intake) storeInMemory(reply []byte, parts ...[]byte) (stream.Result, bool) {
	rec := slices.Concat(parts...) // copy, because the store retains the record
	in.r.Lock()
	defer in.r.Unlock()
	if in.closed {
		if in.resigned() { // the service ended because the stream is being converted to a replicated one
			in.refuse(reply, in.refusal)
		}
		return stream.Result{}, false
	}
	r, err := in.applyNow(rec)
	if err != nil {
		in.env.Life.Fail(err)
		return r, false
	}
	if in.republisher.enabled() {
		in.republisher.send(in.pub, &r)
	}
	if len(reply) > 0 {
		in.scratch = in.acc.WithDomain(proposal.AppendAck(in.scratch[:0], in.r.ID.Name, reply, &r))
		in.pub.PublishBytes(reply, nil, nil, in.scratch)
	}
	if !in.unflushed.Load() {
		in.pub.Flush()
	}
	return r, true
}
