package service

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/broker"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/batch"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/space"
	"petiole/internal/jetstream/stream"
)

// Intake takes messages from clients and edges, checks them and proposes them. For a stream in
// files it takes no lock.
type Intake struct {
	*term
	ages   *ages
	fast   *batch.Fast
	atomic *batch.Atomic

	leftOut   atomic.Uint64 // messages of edges dropped since leftOutAt
	leftOutAt atomic.Int64  // when that was last logged, in Unix nanoseconds

	handover handover

	// Guarded by the lock.
	subs    []*broker.Subscription
	scratch []byte
}

func newIntake(t *term, ages *ages) *Intake {
	s := &Intake{term: t, ages: ages}
	s.fast = batch.NewFast(t.r.ID.Name, &t.env.Batches.fast, func(reply, doc []byte) { t.acc.PublishBytes(reply, nil, nil, doc) })
	s.atomic = batch.NewAtomic(&t.env.Batches.atomic, s.checkSpace, s.batchAbandoned)
	return s
}

// subscribe replaces the subscriptions with the configured subjects in one step, so that no
// publisher finds neither. The caller holds the lock.
func (in *Intake) subscribe() (err error) {
	in.handover.possible.Store(in.r.Machine.Config().Metadata[api.MetaExport] != "")
	if in.env.Inherits != nil && in.env.Inherits(in.r.ID) { // Inherit subscribes
		return nil
	}
	if in.subs, err = in.acc.Reclaim(in.subs, in.r.Machine.Config().Subjects, in.r.ID.Name, rank(in.r.Created, in.env.Term), in.onPublish); err != nil {
		return fmt.Errorf("stream %q: %w", in.r.ID.Name, err)
	}
	return nil
}

// rank orders the claims of one name in a cluster: the later stream wins, then the later term. So
// a node that has not heard of a deletion yet takes no messages from the stream's successor.
func rank(created time.Time, term uint64) uint64 { return uint64(created.Unix())<<32 + term }

func (in *Intake) close() {
	in.atomic.Close()
	in.fast.Close()
	for _, sub := range in.subs {
		sub.Close()
	}
	in.subs = nil
}

// onPublish takes a message on one of the stream's subjects.
func (in *Intake) onPublish(m *broker.Msg) {
	if !in.acc.Enabled() {
		m.Decline()
		return
	}
	if m.Origin == broker.FromServer && !m.Relayed { // the sender may hold a lock or be applying records
		c := cloneMsg(m)
		in.env.Async.Add(msgSize(m), func() {
			in.Publish(c.Subject, c.Reply, c.Header, c.Data)
			in.env.Order.Kick()
		})
		return
	}
	in.awaitRepublished()
	if t := m.Trace(); t != nil {
		in.publishTraced(m, t)
		return
	}
	in.Publish(m.Subject, m.Reply, broker.WithoutRequester(m.Header), m.Data)
}

// awaitRepublished holds a publisher back while republished messages pile up. Republishing itself
// cannot wait.
func (in *Intake) awaitRepublished() {
	if in.r.Config().RePublish != nil && in.env.Async.Full() {
		in.env.Order.Kick()
		in.env.Async.Await()
	}
}

// msgSize returns the octets that a message takes while it is queued.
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
	} else if heir := in.publishOrForward(subj, reply, header, data); heir != nil {
		heir.Publish(subj, reply, header, data)
	}
}

func (in *Intake) publish(subj, reply, header, data []byte) {
	cfg := in.r.Config()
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
	refused := in.checkSpace(len(subj) + len(header) + len(data))
	if refused == nil {
		refused = in.admit()
	}
	if refused != nil {
		if !in.answerDuplicate(reply, header) { // that needs no room
			in.r.Refused(string(subj), refused)
			in.refuse(reply, refused)
		}
		return
	}
	if in.r.Memory {
		in.publishMemory(subj, reply, header, data)
		return
	}
	p, rec := proposal.NewPublish(in.acc, reply), recordPool.Get().(*record)
	now := in.env.Clock.Now()
	in.ages.logClocks(now, false)
	*rec = record{command.AppendPublishHead(rec[0][:0], now.UnixNano(), in.ages.steady(now), subj, len(header)), header, data}
	err := in.env.Order.Propose(in.r.Group, p, rec[:]...)
	rec[1], rec[2] = nil, nil
	recordPool.Put(rec)
	if err != nil {
		in.r.Refused(string(subj), logRefusal(err))
		in.refuse(reply, logRefusal(err))
	}
}

// record holds head, header and data of a message until the log has copied them. It is no part of
// the tag, so that it stays in the publishing processor's cache.
type record [3][]byte

var recordPool = sync.Pool{New: func() any { return new(record) }}

// answerDuplicate acknowledges a message that the stream already has, and reports whether it did.
// The answer to a message of a batch would stand for the others too.
func (in *Intake) answerDuplicate(reply, header []byte) bool {
	if len(header) == 0 || len(batchID(header)) > 0 {
		return false
	}
	in.r.Lock()
	seq, ok := in.r.Machine.Known(header, in.ages.steady(in.env.Clock.Now()))
	in.r.Unlock()
	if ok && len(reply) > 0 {
		in.acc.PublishBytes(reply, nil, nil, in.acc.WithDomain(api.AppendPubAck(nil, in.r.ID.Name, seq, true)))
	}
	return ok
}

// admit waits until tables and log are within their budgets. It also opens the stream's file, so
// that the applying goroutine need not. It refuses a local stream's message if the file does not open
// for now. Damage and a lack of addresses are left to that goroutine, which takes the stream offline.
func (in *Intake) admit() *api.Error {
	if in.r.Memory {
		return nil
	}
	in.env.Checkpointer.Pass(in.r.Table())
	if f := in.r.File(); !f.IsOpen() {
		in.env.Order.Kick() // earlier messages are applied while their files are still open
		if _, err := f.Acquire(); err == nil {
			f.Release()
		} else if !in.r.Replicated && space.Transient(err) && !space.NoAddresses(err) {
			return api.ErrInsufficientResources
		}
	}
	return nil
}

// checkSpace refuses n more octets if the server, the account or the disk has no checkSpace for them.
func (in *Intake) checkSpace(n int) *api.Error {
	memory := in.r.CountsAsMemory
	limit, used := in.env.Quota.Bounds(memory)
	if limit > 0 && used+int64(n) > limit && used+int64(in.r.Growth(n)) > limit && !in.reclaimServer(n) {
		in.env.Quota.Refuse(memory, n)
		return api.ErrInsufficientResources
	}
	if replicas := in.r.Config().Replicas; !in.acc.Room(memory, replicas, n) && !in.acc.Room(memory, replicas, in.r.Growth(n)) && !in.reclaimAccount(n) {
		return api.ErrAccountResourcesExceeded
	}
	if in.r.Unsettled() {
		return api.ErrInsufficientResources
	}
	if !in.r.Memory && (in.env.Space.Short.Load() || in.env.Space.Full.Load()) && !in.reclaimDisk(n) { // no checkpoint could move it out of the log
		return api.ErrInsufficientResources
	}
	return nil
}

// refuse answers a publish with an error.
func (in *Intake) refuse(reply []byte, refused *api.Error) {
	if len(reply) > 0 {
		in.acc.PublishBytes(reply, nil, nil, api.AppendPubErr(nil, in.r.ID.Name, refused))
	}
}

// logRefusal returns the answer to a publish that the log did not take.
func logRefusal(err error) *api.Error {
	if space.Missing(err) || errors.Is(err, api.ErrInsufficientResources) {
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
	var room [128]byte
	head := command.AppendPublishHead(room[:0], now.UnixNano(), in.ages.steady(now), subject, len(header))
	in.storeInMemory(reply, head, header, data)
}

// storeInMemory applies and acknowledges a record of a stream in memory. It reports false if the
// service is closed.
func (in *Intake) storeInMemory(reply []byte, parts ...[]byte) (stream.Result, bool) {
	rec := slices.Concat(parts...) // which the store keeps
	in.r.Lock()
	defer in.r.Unlock()
	if in.closed {
		if in.resigned() { // it continues as a replica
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
		in.scratch = in.acc.WithDomain(proposal.AppendAck(in.scratch[:0], in.r.ID.Name, &r))
		in.pub.PublishBytes(reply, nil, nil, in.scratch)
	}
	in.pub.Flush()
	return r, true
}
