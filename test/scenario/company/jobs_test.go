package company

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/sync/imports"
)

var jobsKind = kind{"jobs", "replicated=yes|no consumer=pull|push|source|none window=1000|2 filter=own|own|none", func() activity { return &jobs{} }}

// jobs imports the hub's stream JOBS to each shop. There the workers of the durable consumers "pull"
// and "push" process the subjects jobs.SHOP.a and jobs.SHOP.b. So do those of the work queue TODO,
// which sources the import and has room for "window" jobs. The model calls that the consumer "source".
type jobs struct {
	c       *company
	options args
	stream  *origin
	shops   map[*machine]*workshop
}

// workshop is what the workers of one shop have seen.
type workshop struct {
	*imported
	window  int
	workers []*worker
	kinds   map[string]bool // the consumers that have had a worker

	seenMu sync.Mutex // guards the following
	// held says when the import was first seen to have a job while a consumer existed. The consumer ""
	// stands for an import without any.
	held      map[assignment]time.Time
	processed map[assignment]bool
	confirmed map[assignment][2]time.Time // when the latest confirmed acknowledgement was sent, and confirmed
}

// assignment is a job for one consumer.
type assignment struct {
	job      *message
	consumer string
}

// worker processes the jobs of one consumer, through one connection after another.
type worker struct {
	consumer string
	takes    time.Duration // for each job
	leave    func()
	client   atomic.Pointer[client]
	stall    atomic.Pointer[[2]time.Time] // the latest period in which it did not read
}

func (j *jobs) verbs() []verb {
	return []verb{
		{"order-jobs", 16, "shop=SHOP via=HUB|HUB|shop first=a|b" + burst, j.order},
		{"hire-worker", 6, "at=SHOP consumer=pull|push|source takes=0s|0s|300ms|8s for=2s|10ms|15s|60s", j.hire},
		{"stall-workers", 1, "at=SHOP for=7s|1s|25s", j.stall},
		{"edit-jobs", 5, "at=SHOP filter=own|own|a|none" + importParams, j.edit},
		{"purge-jobs", 1, "filter=jobs.>|jobs.*.a|jobs.*.b", func(a args) { j.stream.purge(a["filter"]) }},
		{"purge-jobs-at-shop", 1, "at=SHOP", j.purgeAtShop},
		{"crowd-shop", 1, "at=SHOP for=20s|3s", j.crowd},
		{"save-or-restore-jobs", 4, snapshotParams, func(a args) { j.look(); j.stream.saveOrRestore(a) }},
	}
}

func (j *jobs) configure(c *company, options args) {
	j.c, j.options, j.shops = c, options, map[*machine]*workshop{}
	j.stream = c.hubOrigin(jetstream.StreamConfig{Name: "JOBS", Subjects: []string{"jobs.>"}, Compression: jetstream.S2Compression}, options.yes("replicated"))
	for _, shop := range c.shops {
		allow := &shop.rights.Extra.Publish.Allow
		*allow = append(*allow, jobsFilter(shop, "own"), jobsPurge)
		j.shops[shop] = &workshop{
			imported: j.stream.importTo(shop, jobsFilter(shop, options["filter"])), window: options.number("window"), kinds: map[string]bool{},
			held: map[assignment]time.Time{}, processed: map[assignment]bool{}, confirmed: map[assignment][2]time.Time{},
		}
	}
}

func jobsFilter(shop *machine, which string) string {
	return map[string]string{"own": "jobs." + shop.Name + ".>", "a": "jobs." + shop.Name + ".a"}[which]
}

func (j *jobs) open() {
	j.c.insist("create JOBS", j.stream.create)
	if consumer := j.options["consumer"]; consumer != "none" {
		for _, shop := range j.c.shops {
			w := j.shops[shop]
			w.kinds[consumer] = true
			j.c.insist("create a consumer of JOBS", func() error {
				return j.c.visit(shop, func(cl *client) error { return w.createConsumer(cl, consumer) })
			})
		}
	}
}

func (j *jobs) order(a args) {
	shop := j.c.machine(a["shop"])
	j.shops[shop].confirm()
	prefix := "jobs." + shop.Name + "."
	j.stream.burst(j.c.writer(a), a, prefix+a["first"], prefix+"a", prefix+"b")
}

func (j *jobs) edit(a args) {
	w := j.shops[j.c.machine(a["at"])]
	w.look()
	w.edit(jobsFilter(w.shop, a["filter"]), a)
}

// purgeAtShop purges through an import. That removes nothing newer than the import has seen
// (docs/reference/imports.md, "Writing to an import").
func (j *jobs) purgeAtShop(a args) {
	j.c.visit(j.c.machine(a["at"]), func(cl *client) error {
		if _, err := cl.js.Stream(cl.ctx, "JOBS"); err != nil {
			return err
		}
		cl.PublishRequest(jobsPurge, cl.NewInbox(), nil)
		time.Sleep(time.Microsecond) // the request has left, and has no effect yet
		stored, err := cl.read("JOBS")
		j.stream.mayPurge(func(m *message) bool {
			return err != nil || slices.ContainsFunc(stored, func(raw *jetstream.RawStreamMsg) bool { return j.c.identify(raw.Data) == m })
		})
		return err
	})
}

// crowd lowers a shop's max_file, and fills it with messages of its own. The import must give up its
// messages before the shop refuses one, if that makes enough room (docs/reference/imports.md, "Room for imports").
func (j *jobs) crowd(a args) {
	if !j.c.machine(a["at"]).running() {
		return
	}
	const size, limit = 8000, 200 << 10
	stock := jetstream.StreamConfig{Name: "SHELVES", Subjects: []string{"shelves"}}
	j.c.lasting(diskFull, a, func(shop *machine) func() {
		shop.set(jetStreamBlock, "max_file", fmt.Sprint("max_file: ", limit))
		j.c.reload(shop)
		j.c.visit(shop, func(cl *client) error {
			_, err := cl.js.CreateStream(cl.ctx, stock)
			for i := 0; i < 30 && err == nil; i++ {
				before, _ := j.shops[shop].status()
				own := ownBytes(shop, cl)
				_, err = cl.js.Publish(cl.ctx, "shelves", make([]byte, size), jetstream.WithRetryAttempts(0))
				after, _ := j.shops[shop].status()
				if errors.As(err, new(*jetstream.APIError)) && min(before.Bytes, after.Bytes) > 2*size && max(own, ownBytes(shop, cl))+size+100 < limit {
					j.c.report("jobs", stuck("%s refuses a message (%v), but its import has %d bytes", shop.Name, err, after.Bytes))
				}
			}
			return err
		})
		return func() {
			shop.set(jetStreamBlock, "max_file", "")
			j.c.reload(shop)
			j.c.visit(shop, func(cl *client) error { return cl.js.DeleteStream(cl.ctx, stock.Name) })
		}
	})
}

// ownBytes returns the size of a shop's streams other than imports.
func ownBytes(shop *machine, cl *client) (n uint64) {
	st, _ := shop.Status()
	for info := range cl.js.ListStreams(cl.ctx).Info() {
		if !slices.ContainsFunc(st.Imports, func(im imports.Status) bool { return im.Stream == info.Config.Name }) {
			n += info.State.Bytes
		}
	}
	return n
}

func (j *jobs) hire(a args) {
	w := j.shops[j.c.machine(a["at"])]
	hired := w.hire(a["consumer"], a.duration("takes"))
	j.c.after(a.duration("for"), func() {
		hired.leave()
		w.workers = slices.DeleteFunc(w.workers, func(x *worker) bool { return x == hired })
	})
}

func (j *jobs) stall(a args) {
	for _, x := range j.shops[j.c.machine(a["at"])].workers {
		if cl, last := x.client.Load(), x.stall.Load(); cl != nil && last[1].Before(time.Now()) {
			x.stall.Store(&[2]time.Time{time.Now(), time.Now().Add(a.duration("for"))})
			cl.socket.Stall(a.duration("for"))
		}
	}
}

func (j *jobs) notice(e *event) {
	if j.stream.notice(e) {
		j.look()
	}
	if w := j.shops[e.at]; w != nil && (e.cause == restored || e.cause == replaced) {
		w.imported.notice(e)
		w.seenMu.Lock()
		defer w.seenMu.Unlock()
		maps.DeleteFunc(w.held, func(_ assignment, at time.Time) bool { return !at.Before(e.from) })
	}
}

func (j *jobs) look() {
	for _, shop := range j.c.shops {
		j.shops[shop].look()
	}
}

// look records the jobs that the import has now.
func (w *workshop) look() {
	w.c.visit(w.shop, func(cl *client) error {
		stored, err := cl.read("JOBS")
		if err != nil {
			return err
		}
		s, err := cl.js.Stream(cl.ctx, "JOBS")
		if err != nil {
			return err
		}
		var consumers []string
		names := s.ConsumerNames(cl.ctx)
		for name := range names.Name() {
			if w.kinds[name] {
				consumers = append(consumers, name)
			}
		}
		if _, err := cl.js.Stream(cl.ctx, "TODO"); err == nil {
			consumers = append(consumers, "source")
		}
		if len(consumers) == 0 && names.Err() == nil {
			consumers = []string{""}
		}
		for _, raw := range stored {
			job := w.identify(raw.Data)
			if job == nil || w.mayPassOver(job) {
				continue
			}
			for _, name := range consumers {
				w.hold(job, name)
			}
		}
		return nil
	})
}

// identify returns a job that the shop has, or nil for a foreign message.
func (w *workshop) identify(payload []byte) *message {
	job := w.c.identify(payload)
	if job == nil || w.postOf(job).message == nil {
		w.c.report("jobs", doubled("%s has a job that nobody has ordered: %.20q", w.shop.Name, payload))
		return nil
	}
	if !w.permitted(job) {
		w.c.report("jobs", leaked("%s has %v", w.shop.Name, job))
	}
	return job
}

// mayPassOver reports whether a consumer may never get a job, as an older message of a wider filter
// (docs/reference/imports.md).
func (w *workshop) mayPassOver(job *message) bool {
	return w.had(job.made, func(e importEdit) bool { return !e.selects(job.subject) })
}

func (w *workshop) hold(job *message, consumer string) {
	w.seenMu.Lock()
	defer w.seenMu.Unlock()
	if key := (assignment{job, consumer}); w.held[key].IsZero() && w.owns(job) {
		w.held[key] = time.Now()
	}
}

func (w *workshop) owns(job *message) bool {
	return strings.HasPrefix(job.subject, "jobs."+w.shop.Name+".")
}

const (
	jobsInbox   = "workers.push"
	jobsPurge   = "$JS.API.STREAM.PURGE.JOBS"
	jobsAckWait = 5 * time.Second
)

// streamOf returns the stream that a consumer reads.
func streamOf(consumer string) string {
	if consumer == "source" {
		return "TODO"
	}
	return "JOBS"
}

// createConsumer creates a consumer, unless it exists.
func (w *workshop) createConsumer(cl *client, name string) (err error) {
	cfg := jetstream.ConsumerConfig{Durable: name, FilterSubject: jobsFilter(w.shop, "own"), AckWait: jobsAckWait, MaxAckPending: w.window}
	if name != "push" {
		if _, err = cl.js.Consumer(cl.ctx, streamOf(name), name); name == "source" && errors.Is(err, jetstream.ErrStreamNotFound) {
			_, err = cl.js.CreateStream(cl.ctx, jetstream.StreamConfig{
				Name: "TODO", Retention: jetstream.WorkQueuePolicy, MaxMsgs: int64(w.window), Discard: jetstream.DiscardNew,
				Sources: []*jetstream.StreamSource{{Name: "JOBS", FilterSubject: cfg.FilterSubject}},
			})
			err = cmp.Or[error](err, jetstream.ErrConsumerNotFound)
		}
		if errors.Is(err, jetstream.ErrConsumerNotFound) {
			_, err = cl.js.CreateConsumer(cl.ctx, streamOf(name), cfg)
		}
	} else if _, err = cl.js.PushConsumer(cl.ctx, "JOBS", name); errors.Is(err, jetstream.ErrConsumerNotFound) {
		cfg.DeliverSubject, cfg.DeliverGroup = jobsInbox, "workers"
		_, err = cl.js.CreatePushConsumer(cl.ctx, "JOBS", cfg)
	}
	return err
}

func (w *workshop) hire(consumer string, takes time.Duration) *worker {
	x := &worker{consumer: consumer, takes: takes}
	x.stall.Store(new([2]time.Time))
	x.leave = w.c.keep(w.shop, appUser, func(cl *client) { w.work(x, cl) })
	w.workers, w.kinds[consumer] = append(w.workers, x), true
	return x
}

// work processes jobs until the connection ends.
func (w *workshop) work(x *worker, cl *client) {
	const idle = 10 * time.Second
	x.client.Store(cl)
	inbox, queue := jobsInbox, make(chan *nats.Msg, 256)
	if x.consumer != "push" {
		inbox = cl.NewInbox()
	}
	cl.QueueSubscribe(inbox, "workers", func(m *nats.Msg) {
		if len(m.Data) > 0 && w.receive(x, m) {
			select {
			case queue <- m:
			default: // it is delivered again
			}
		}
	})
	for cl.ctx.Err() == nil {
		if w.createConsumer(cl, x.consumer) == nil && x.consumer != "push" {
			cl.PublishRequest("$JS.API.CONSUMER.MSG.NEXT."+streamOf(x.consumer)+"."+x.consumer, inbox, fmt.Appendf(nil, `{"batch":4,"expires":%d}`, idle))
		}
		for n, timeout := 0, time.After(idle); n < 4; n++ {
			select {
			case m := <-queue:
				w.process(x, cl, m)
			case <-timeout:
				n = 4
			case <-cl.ctx.Done():
				return
			}
		}
	}
}

// receive checks a delivery at its arrival, and reports whether it is a job.
func (w *workshop) receive(x *worker, m *nats.Msg) bool {
	job := w.identify(m.Data)
	if job == nil {
		return false
	}
	w.hold(job, x.consumer)
	sent := time.Now() // at the earliest
	if stall := x.stall.Load(); !sent.After(stall[1]) {
		sent = stall[0]
	}
	w.seenMu.Lock()
	ack, ok := w.confirmed[assignment{job, x.consumer}]
	w.seenMu.Unlock()
	w.c.logf("JOB %v to %s at %s: %s", job, x.consumer, w.shop.Name, m.Reply)
	if ok && sent.After(ack[1]) && !w.mayRepeat(job, x.consumer, ack) {
		w.c.report("jobs", doubled("%s at %s got %v again, after its acknowledgement at %s", x.consumer, w.shop.Name, job, ack[1].Format(time.StampMilli)))
	}
	return true
}

// mayRepeat reports whether the shop may have forgotten an acknowledgement: with its store, with a removed
// import, or with a history that returns after four others (docs/reference/imports.md).
func (w *workshop) mayRepeat(job *message, consumer string, ack [2]time.Time) bool {
	return w.c.during(ack[0], ack[1], []*machine{w.shop}, restored, replaced) ||
		w.had(job.made, func(e importEdit) bool {
			return e.removed && (consumer == "source" || e.until.IsZero() || !e.until.Before(ack[0]))
		}) ||
		w.undone(w.postOf(job)) && len(w.history()) > 4
}

func (w *workshop) process(x *worker, cl *client, m *nats.Msg) {
	select {
	case <-time.After(x.takes):
	case <-cl.ctx.Done():
		return
	}
	key, sent := assignment{w.c.identify(m.Data), x.consumer}, time.Now()
	w.seenMu.Lock()
	w.processed[key] = true
	w.seenMu.Unlock()
	if reply, err := cl.Request(m.Reply, []byte("+ACK"), jobsAckWait); err == nil && len(reply.Data) == 0 {
		w.seenMu.Lock()
		defer w.seenMu.Unlock()
		w.confirmed[key] = [2]time.Time{sent, time.Now()}
	}
}

func (j *jobs) waiting() (work string) {
	for _, shop := range j.c.shops {
		w := j.shops[shop]
		work += w.imported.waiting()
		for _, x := range w.workers {
			j.c.visit(shop, func(cl *client) error {
				info, err := must(cl.JetStream()).ConsumerInfo(streamOf(x.consumer), x.consumer)
				if err == nil && info.NumPending > 0 {
					work += fmt.Sprintf("%s at %s has jobs after delivery %d; ", x.consumer, shop.Name, info.Delivered.Consumer)
				}
				return err
			})
		}
	}
	return work
}

func (j *jobs) finish() {
	for _, shop := range j.c.shops {
		w := j.shops[shop]
		w.imported.finish()
		if len(w.kinds) == 0 {
			w.kinds["pull"] = true
		}
		for _, consumer := range slices.Sorted(maps.Keys(w.kinds)) {
			w.hire(consumer, 0)
		}
		j.stream.publishLast("jobs." + shop.Name + ".a")
	}
}

func (j *jobs) check() error {
	stored, err := j.stream.read()
	if err != nil {
		return err
	}
	due, err := j.stream.due(stored)
	for _, shop := range j.c.shops {
		w := j.shops[shop]
		if err == nil {
			err = w.imported.check(stored)
		}
		if err == nil {
			err = errors.Join(w.checkProcessed(due), w.checkLosses(due))
		}
	}
	return err
}

// checkProcessed demands that each consumer has processed the jobs that the hub has.
func (w *workshop) checkProcessed(due []post) error {
	if w.planned().removed {
		return nil
	}
	w.seenMu.Lock()
	defer w.seenMu.Unlock()
	for _, p := range due {
		if !w.owns(p.message) || w.mayPassOver(p.message) {
			continue
		}
		for consumer := range w.kinds {
			if !w.processed[assignment{p.message, consumer}] {
				return vanished("%s at %s has not got %v", consumer, w.shop.Name, p)
			}
		}
	}
	return nil
}

// checkLosses demands that the status counts each job that the shop has held and not processed.
func (w *workshop) checkLosses(due []post) error {
	w.seenMu.Lock()
	lost := map[*message]bool{}
	for key := range w.held {
		if key.consumer == "" && w.lostUnread(key.job, due) || key.consumer != "" && !w.processed[key] {
			lost[key.job] = true
		}
	}
	w.seenMu.Unlock()
	maps.DeleteFunc(lost, func(job *message, _ bool) bool { return w.purged(job) })
	st, err := w.status()
	if err != nil {
		return err
	}
	e, err := w.c.atHub(w.shop)
	switch {
	case err != nil:
		return err
	case st.Lost < uint64(len(lost)):
		return vanished("%s reports %d lost jobs, but has not processed %v", w.shop.Name, st.Lost, slices.Collect(maps.Keys(lost)))
	case st.Lost == 0:
		return nil
	case len(w.history()) == 0 && !w.had(time.Time{}, func(e importEdit) bool { return e.removed || !e.selects("jobs."+w.shop.Name+".b") }):
		return doubled("%s reports %d lost jobs without a cause", w.shop.Name, st.Lost)
	case e.Import("JOBS") == nil || e.Import("JOBS").Lost < st.Lost || e.Import("JOBS").Lost > st.Lost && !w.mayForgetLosses():
		return hidden("%s reports %d lost jobs, but the hub shows %+v", w.shop.Name, st.Lost, e.Import("JOBS"))
	case well(w.shop) || well(w.c.hubs...):
		return hidden("a status is well, but %s has lost %d jobs", w.shop.Name, st.Lost)
	}
	return nil
}

// mayForgetLosses reports whether the shop's count may have fallen: with its store, or by a corrected
// filter. The hub then shows the higher one (docs/reference/imports.md).
func (w *workshop) mayForgetLosses() bool {
	return w.c.ever([]*machine{w.shop}, restored, replaced) ||
		w.had(time.Time{}, func(e importEdit) bool { return !e.replaced.IsZero() && !e.selects("jobs."+w.shop.Name+".b") })
}

// lostUnread reports whether a restore has taken a job from an import without consumers. The manual
// counts only those that a restore takes (docs/reference/imports.md). Before that, an edit or the deletion of
// the hub's stream may have removed the job on request. The caller holds seenMu.
func (w *workshop) lostUnread(job *message, due []post) bool {
	return !w.processed[assignment{job, "pull"}] && !w.processed[assignment{job, "push"}] && !w.processed[assignment{job, "source"}] &&
		!slices.ContainsFunc(due, func(p post) bool { return p.message == job }) &&
		!w.had(job.made, func(e importEdit) bool { return e.removed || !e.selects(job.subject) }) &&
		!w.wentBack(func(r rollback) bool { return r.alone && r.from.IsZero() && !r.until.Before(job.made) })
}
