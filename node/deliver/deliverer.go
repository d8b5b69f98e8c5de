package deliver

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/base/retry"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/jetstream/service"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
)

// The least and the longest pause after a failure.
const minRetry, maxRetry = 20 * time.Millisecond, time.Second

// deliverer serves one stream.
type deliverer struct {
	set  *Set
	id   accounts.StreamID
	spec atomic.Pointer[Spec]
	stop context.CancelFunc
	wake lifecycle.Signal
	// begun is closed when the deliverer first has no retained values to fill at once, or ends.
	begun chan struct{}
	// retries takes a request to end the pause after a failure. The deliverer closes it after its next attempt.
	retries chan chan struct{}

	failing, paused, differs, unbridged obstacle

	// These fields belong to the goroutine of run.
	acc     *broker.Account
	pub     *broker.Publisher
	stream  *jetstream.Stream // nil while this node has none
	unwatch func()
	room    service.Room // the latest answer
	mixed   bool         // see broker.Position
	term    term

	reported map[Cause]bool // the findings that have had their alarm
}

// term is what a deliverer knows while one leader serves one consumer.
type term struct {
	cursor       service.Cursor
	tally, saved deliveryCounts
	awaitsReturn bool // the consumer is older than this process, and no subscriber was seen in this term
	// unfinished is the batch whose messages subscribers may have had. It must not be published afresh.
	unfinished  *batch
	restoration restoration         // at an edge
	filling     filling             // at a hub
	takeovers   map[string]takeover // caches [deliverer.takenOver] by [decidingSubject]
}

// deliveryCounts is a deliverer's part of its consumer's metadata. So it follows the stream to other leaders and into backups.
type deliveryCounts struct {
	Missing uint64 `json:"missing"` // the part of [service.Page.Missing] that precedes the start, or is reported
	Expired uint64 `json:"expired,omitempty"`
	Lost    uint64 `json:"lost,omitempty"`
	Restore bool   `json:"restore,omitempty"` // the retained values from before the start are due
	// Unreceived is the sequence of the latest command that was reported because nothing took it.
	Unreceived uint64   `json:"unreceived,omitempty"`
	Present    presence `json:"present,omitzero"` // at a new computer
}

func tallyOf(info *api.ConsumerInfo) (t deliveryCounts) {
	_ = json.Unmarshal([]byte(info.Config.Metadata[api.MetaDeliver]), &t) // a client's edit causes at worst a false report
	return t
}

func (t deliveryCounts) String() string {
	doc, _ := json.Marshal(t) // cannot fail
	return string(doc)
}

func (d *deliverer) run(ctx context.Context) {
	e := d.set.o.Engine
	d.acc = e.BrokerAccount(d.id.Account)
	d.room = fullRoom()
	d.reported = map[Cause]bool{}
	d.pub = d.acc.NewPublisher()
	defer e.WatchStreams(d.wake.Wake)()
	defer d.follow(nil)
	begin := sync.OnceFunc(func() { close(d.begun) })
	defer begin()
	var pause retry.Backoff
	answer := func() {}
	for ctx.Err() == nil {
		st, _ := e.StreamOf(d.id.Account, d.id.Name)
		d.follow(st)
		more, err := d.step(ctx, d.spec.Load())
		if !more || !d.term.tally.Restore {
			begin()
		}
		if err != nil {
			d.failing.set(err.Error())
			answer()
			answer = d.awaitRetry(ctx, pause.Next(minRetry, maxRetry))
			continue
		}
		pause = 0
		d.failing.set("")
		answer()
		if !more {
			d.paused.set("")
			retry.SleepOrWake(ctx, reviewEvery, d.wake)
		}
	}
}

// awaitRetry pauses after a failure. answer tells the one who has ended the pause that the retry is over.
func (d *deliverer) awaitRetry(ctx context.Context, pause time.Duration) (answer func()) {
	select {
	case retried := <-d.retries:
		return sync.OnceFunc(func() { close(retried) })
	case <-time.After(pause):
	case <-ctx.Done():
	}
	return func() {}
}

// reviewEvery is how often an idle deliverer looks for changes that send no signal, such as a cancelled handover.
const reviewEvery = 5 * time.Second

// follow watches st, which may be nil. Repairs, snapshots and an import's rebuild replace a stream.
func (d *deliverer) follow(st *jetstream.Stream) {
	if st == d.stream {
		return
	}
	if d.stream != nil {
		d.unwatch()
	}
	d.stream = st
	d.term = term{}
	if st != nil {
		unwatchRole := st.WatchRole(d.wake.Wake)
		unwatchApplied := st.WatchApplied(d.wake.Wake)
		d.unwatch = func() {
			unwatchRole()
			unwatchApplied()
		}
	}
}

// unsuitable returns why a stream can have no deliverer, or nil.
func unsuitable(spec *Spec, cfg *api.StreamConfig) error {
	switch {
	case cfg.Storage == api.MemoryStorage:
		return errors.New("a memory stream forgets what it has delivered: create it with file storage")
	case cfg.Retention == api.WorkQueuePolicy:
		return errors.New("delivery would take the messages of a work queue from its workers: create it with limits retention")
	case spec.isImport() && cfg.Import == nil:
		return errors.New("this edge has a stream of its own with that name: delete it")
	case spec.isImport() && cfg.RenamedImport():
		return errors.New("the import still has the messages of the stream that it copied with `as`: wait until it is current")
	}
	return nil
}

// attach prepares d.term, and creates the consumer if necessary. It returns nil if this node has nothing to do.
func (d *deliverer) attach(spec *Spec) (*api.ConsumerInfo, error) {
	st := d.stream
	if st == nil || unsuitable(spec, st.SharedConfig()) != nil {
		return nil, nil
	}
	info := st.DeliverInfo()
	if info == nil && st.Leading() {
		from, ok, err := d.set.starts.find(spec, st)
		if err != nil || !ok {
			return nil, err
		}
		after := from.After
		first := deliveryCounts{Missing: after - min(after, st.Unused()), Restore: from.Restore}
		if err := st.CreateDeliverConsumer(after, first.String()); err != nil {
			return nil, err
		}
		d.set.o.Log.Info("a stream's messages reach subscribers from now on", "account", d.id.Account, "stream", d.id.Name, "after_seq", after)
		info = st.DeliverInfo()
	}
	if info == nil {
		return nil, nil
	}
	identity := st.Identity()
	_ = d.set.starts.edit(d.id, func(s *start) { s.Used, s.Of = true, identity }) // a full disk must not stop the delivery
	if !st.Leading() {
		return nil, nil
	}
	cursor, err := st.DeliverCursor()
	if cursor != d.term.cursor {
		d.term = term{
			cursor:       cursor,
			tally:        tallyOf(info),
			saved:        tallyOf(info),
			awaitsReturn: info.Created.Before(d.set.began),
		}
	}
	return info, err
}

// step delivers at most one batch, and reports whether another may follow at once.
func (d *deliverer) step(ctx context.Context, spec *Spec) (more bool, err error) {
	info, err := d.attach(spec)
	if info == nil || err != nil || spec.Check(d.stream.SharedConfig()) != nil { // the status shows a refusal
		d.differs.set("")
		return false, err
	}
	t := &d.term
	defer d.saveTally()
	if t.unfinished == nil {
		fills := d.fill(ctx, spec, info.Delivered.Stream)
		t.unfinished, more, err = d.next(ctx, spec, info.Delivered.Stream)
		d.countLatecomers(spec, info.Delivered.Stream) // only now, because next may have waited for them
		if t.unfinished == nil {
			return more || fills, err
		}
		d.saveTally() // or a crash would make latecomers of the batch's receivers
	}
	b := t.unfinished
	if err := d.publish(ctx, spec, b); err != nil {
		return false, err
	}
	d.countUnreceived(spec, b)
	d.count(b)
	if len(b.stored) > 0 {
		if err := t.cursor.Pass(b.stored); err != nil {
			return false, err
		}
	}
	t.unfinished = nil
	return true, nil
}

// next returns the batch after the sequence passed, if the subscribers have room for it. more says whether messages wait.
func (d *deliverer) next(ctx context.Context, spec *Spec, passed uint64) (_ *batch, more bool, _ error) {
	t := &d.term
	page, err := t.cursor.Peek(d.room.Msgs, d.room.Bytes)
	if err != nil {
		return nil, false, err
	}
	if !spec.isImport() { // an import counts for all its consumers
		d.lose(page.Missing-min(page.Missing, t.tally.Missing), lostToLimits)
		t.tally.Missing = page.Missing
	} else if d.restores() {
		return d.nextRestored(ctx, spec, page, passed)
	}
	if len(page.Msgs) == 0 {
		if d.differs.get().cause != "" {
			err = d.askRoom(ctx, spec, &batch{})
		}
		return nil, false, err
	}
	b := d.newBatch(spec, page, false)
	if err := d.mismatch(spec, b); err != nil {
		return nil, false, err
	}
	if err := d.skipAbsence(spec, b); err != nil {
		return nil, false, err
	}
	if fits, err := d.fits(ctx, spec, b); !fits {
		return nil, true, err
	}
	if err := d.awaitBridges(spec, b); err != nil {
		return nil, false, err
	}
	if err := d.withholdSuperseded(b); err != nil {
		return nil, false, err
	}
	d.reportFindings(spec, b)
	return b, true, nil
}

// mismatch returns the error of [Spec.Mismatch] if no waiting message is for subscribers.
func (d *deliverer) mismatch(spec *Spec, b *batch) error {
	if len(b.items) > 0 || spec.Mismatch == nil {
		return nil
	}
	err := spec.Mismatch(b.stored[0].Subject)
	if err == nil {
		return nil
	}
	if matching, _ := d.stream.Pending(spec.Subjects, b.stored[0].Seq-1); matching > 0 {
		return nil
	}
	return err
}

// The causes of losses, each with its remedy.
const (
	lostToLimits = "the stream has removed them first; raise its limits"
	lostToClock  = "their Message Expiry has passed by a clock that cannot be trusted; switch on time synchronisation"
	lostToDeny   = "the edge's `link { deny }` forbids their subjects; narrow the import's filter"
	lostReserved = "their subjects are reserved for servers; choose others"
)

// count adds a finished batch to the tally. A second call adds nothing.
func (d *deliverer) count(b *batch) {
	lost := map[string]uint64{}
	for i := range b.items {
		if it := &b.items[i]; it.lost != "" {
			lost[it.lost]++
		} else if it.expired {
			d.term.tally.Expired++
		}
	}
	b.items = nil
	for cause, n := range lost {
		d.lose(n, cause)
	}
}

// lose reports a loss before the consumer records it. A crash in between reports it twice.
func (d *deliverer) lose(n uint64, cause string) {
	if n > 0 {
		d.term.tally.Lost += n
		d.set.o.RecordEvent(condition(health.DeliveryLost, d.id, "has lost messages before their delivery: %s", cause).Occurred(n, time.Now()))
	}
}

func (d *deliverer) saveTally() {
	t := &d.term
	if t.tally == t.saved {
		return
	}
	if err := d.stream.SetDeliverNote(t.tally.String()); err == nil { // or else the next step does
		t.saved = t.tally
	}
}
