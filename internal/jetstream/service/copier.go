package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/history"
	"petiole/internal/jetstream/origin"
)

const (
	// After an error, a mirror or source pauses before it reconnects to its origin. The pause
	// doubles from minPause to maxPause, so copying resumes within a second of the origin's return.
	minPause = 25 * time.Millisecond
	maxPause = 800 * time.Millisecond
	// directLag is the lag, in messages, below which a mirror starts to answer direct gets on
	// behalf of the mirrored stream.
	directLag = 10
	// warnEvery is the minimum interval between a driver's warnings about failures.
	warnEvery = time.Minute
)

// Copier copies messages into a mirror or a stream with sources. It runs one goroutine, a driver,
// for each origin stream.
type Copier struct {
	*term
	intake *Intake
	// drivers holds the newest driver of each origin stream, by [api.StreamSource.Key], until the
	// driver's goroutine ends. The replica's lock guards it and the following fields.
	drivers  map[string]*driver
	releases []*release
	edits    uint64 // counts the calls of configure
}

// driver copies the messages of one origin stream. It has at most one log record in flight.
// Meanwhile the origin.Feed that reads the origin collects the next batch.
type driver struct {
	*Copier
	key    string
	source *api.StreamSource
	mirror bool
	rename renamer
	ctx    context.Context
	cancel context.CancelCauseFunc
	done   chan struct{} // closed when the goroutine has ended
	// firstUID is read when the driver starts, because the catalog forgets a deleted stream.
	firstUID   [16]byte
	since      uint64      // the value of Copier.edits when the driver started
	repeatable atomic.Bool // as in the last batch
	answered   atomic.Bool // a batch has arrived, so the origin has the driver's consumer
	ingests    atomic.Bool // see origin.Request.ReportIngests

	// Only the driver's goroutine uses the following fields.
	pos        command.CopyPosition
	unsynced   bool            // applied records may not be durable yet
	unfinished bool            // the last Copy record did not remove all the messages that it named, so another must follow
	epochs     []command.Epoch // of the origin, when the feed was opened
	fullSince  time.Time       // when an import ran out of room; zero once it has caught up
	rejected   uint64          // the last message that awaitEdit has waited for
	rejectedAt time.Time       // since when
	direct     bool            // the mirror is listed in Env.Mirrors, so it answers direct gets for its origin
	restored   bool            // see reportSkipped
	filling    bool            // the driver has begun the copy, and has not caught up yet
	began      uint64          // the origin's next sequence when the driver first heard of this history; 0 if unknown

	mu        sync.Mutex // guards the fields below
	lag       uint64
	size      uint64        // see origin.Batch.Size
	heard     time.Time     // when the last batch arrived
	heartbeat time.Duration // as in that batch
	feed      origin.Linked // nil unless such a feed is open
	err       error         // why copying makes no progress; nil if it does
	failedAt  time.Time     // since when
	warnedAt  time.Time
	warned    bool // the current failure has been logged
	loss      restoreLoss
}

// configure starts and stops the goroutines that copy messages, so that one runs for the mirror or
// each source in the stream's configuration. The caller holds the lock.
func (c *Copier) configure() {
	c.edits++
	cfg := c.r.Config()
	wanted := map[string]*api.StreamSource{}
	for _, src := range cfg.Origins() {
		wanted[src.Key()] = src
	}
	for key, d := range c.drivers {
		switch src := wanted[key]; {
		case d.ctx.Err() != nil:
		case src == nil, cfg.Sealed, d.mirror != (cfg.Mirror != nil): // a mirror's consumer has another name than a source's
			c.retire(d)
		case !reflect.DeepEqual(src, d.source):
			d.cancel(nil)
		}
	}
	for key, src := range wanted {
		if d := c.drivers[key]; !cfg.Sealed && (d == nil || d.ctx.Err() != nil) {
			c.start(key, src, nil)
		}
	}
}

// Suspend stops copying from src until resume is called, and discards what was fetched but not stored.
// It returns when the driver has ended. The driver's last record may not be applied yet.
func (c *Copier) Suspend(src *api.StreamSource) (resume func()) {
	resumed := make(chan struct{})
	c.r.Lock()
	d := c.drivers[src.Key()]
	if d != nil && d.ctx.Err() == nil {
		d.cancel(nil)
		c.start(d.key, d.source, resumed)
	}
	c.r.Unlock()
	if d != nil {
		<-d.done
	}
	return func() { close(resumed) }
}

// start starts copying an origin. The new driver first waits until the origin's earlier driver has
// ended, and until resumed is closed, unless that is nil. The caller holds the lock.
func (c *Copier) start(key string, src *api.StreamSource, resumed <-chan struct{}) {
	d := &driver{Copier: c, key: key, source: src, mirror: c.r.Config().Mirror != nil, since: c.edits, done: make(chan struct{})}
	awaited := c.reclaim(d)
	if previous := c.drivers[key]; previous != nil {
		awaited = append(awaited, previous.done)
	}
	d.rename, d.firstUID = newRenamer(src, d.mirror), c.r.FirstUID()
	d.restored = c.justRestored(key)
	d.ctx, d.cancel = context.WithCancelCause(c.env.Life.Context())
	if !c.env.Life.Go(func() {
		for _, ended := range awaited {
			<-ended
		}
		if resumed != nil {
			<-resumed
		}
		d.run()
		d.finish()
	}) {
		d.cancel(nil)
		return
	}
	if c.drivers == nil {
		c.drivers = map[string]*driver{}
	}
	c.drivers[key] = d
}

// stop cancels all drivers and releases, and does not wait for them. cause is errDeleted or nil. The
// caller holds the lock.
func (c *Copier) stop(cause error) {
	if c.r.Config().Import != nil { // a replacement may end it, and the hub keeps nothing for it but its last error
		cause = errDeleted
	}
	for _, d := range c.drivers {
		if cause != nil && d.ctx.Err() == nil {
			c.retire(d)
		}
		d.cancel(nil)
	}
	for _, r := range c.releases {
		r.abort(cause)
	}
}

// run copies the origin, and reconnects after each error. It returns when the driver is cancelled
// or a mirror has stopped permanently.
func (d *driver) run() {
	var pause retry.Backoff
	for d.ctx.Err() == nil {
		d.r.Lock()
		d.pos, d.epochs = d.r.Machine.Copies().Position(d.key), d.r.Machine.Copies().Epochs(d.key)
		d.r.Unlock()
		if d.pos.Stop != 0 {
			d.answerDirect(false)
			d.report(stopError(d.source.Name, d.pos.Stop))
			<-d.ctx.Done()
			return
		}
		d.unsynced = true // the previous driver may have written the position without syncing it
		d.filling = d.filling || !d.pos.Started()
		step := d.pos.Step
		err := d.follow()
		if full, ok := errors.AsType[*noRoomError](err); ok {
			err = d.makeRoom(full)
		}
		if diverged, ok := errors.AsType[*origin.DivergedError](err); ok {
			err = d.diverge(diverged)
		}
		if d.pos.Step != step {
			pause = 0
		}
		if err != nil && !errors.Is(err, context.Canceled) {
			d.report(err)
		}
		retry.Sleep(d.ctx, pause.Next(minPause, maxPause))
	}
}

// finish cleans up when the driver's goroutine ends.
func (d *driver) finish() {
	d.answerDirect(false)
	d.r.Lock()
	defer d.r.Unlock()
	if d.drivers[d.key] == d {
		delete(d.drivers, d.key)
	}
	close(d.done)
}

func (d *driver) request() *origin.Request {
	return &origin.Request{
		Account: d.acc.Account, Config: d.r.Config(), UID: d.r.UID, FirstUID: d.firstUID, Former: d.r.Lineage.Consumer(d.key),
		Source: d.source, Mirror: d.mirror, Position: d.pos, Epochs: d.epochs, Report: d.report, ReportFormer: d.reportFormer,
		ReportSkipped: d.reportSkipped, ReportIngests: func() { d.ingests.Store(true) }, Seen: d.seen,
	}
}

func (d *driver) seen() history.Seen {
	d.r.Lock()
	defer d.r.Unlock()
	return d.r.Machine.Copies().Seen(d.key)
}

// follow starts reading the origin stream, and stores the batches that arrive until an error
// occurs.
func (d *driver) follow() error {
	ctx, cancel := context.WithCancel(d.ctx)
	defer cancel()
	defer d.env.Feeds.Watch(cancel)()
	feed, err := d.env.Feeds.Open(ctx, d.request())
	if err != nil {
		return err
	}
	defer feed.Close()
	defer d.attach(feed)()
	for {
		b, err := feed.Next(ctx)
		if err != nil {
			return err
		}
		d.noteAnswer(b)
		if err := d.checkCycle(ctx, b); err != nil {
			return err
		}
		pending := b.Pending
		d.progress(pending + uint64(len(b.Msgs)))
		d.began = cmp.Or(d.began, b.Extent.Next)
		b.Misses = d.misses(b)
		d.rename.apply(b.Msgs, b.To.Origin)
		if err := d.store(ctx, &b.Copy); err != nil {
			return err
		}
		if !b.Repeatable && d.unsynced {
			if err := d.r.Sync(); err != nil {
				return err
			}
			d.unsynced = false
		}
		if pending < directLag {
			d.answerDirect(d.mirror)
		}
		if pending == 0 {
			d.fullSince, d.filling = time.Time{}, false
		}
		d.progress(pending)
		feed.Confirm(d.pos)
	}
}

// attach lets the status ask an open feed whether its origin is in touch, until detach is called.
func (d *driver) attach(feed origin.Feed) (detach func()) {
	linked, ok := feed.(origin.Linked)
	if !ok {
		return func() {}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.feed = linked
	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.feed, d.heard = nil, time.Now()
	}
}

// linked reports whether a feed is open over a link that works.
func (d *driver) linked() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.feed != nil && d.feed.Alive()
}

// diverge handles an origin stream that no longer has the history that was already copied. A mirror
// stops, because the origin has reused sequences for other messages. A source continues at the
// position that the error names.
func (d *driver) diverge(diverged *origin.DivergedError) error {
	resume, reason := diverged.Resume, command.StopRestored
	switch {
	case diverged.Widened:
		reason = command.StopWidened
	case resume.Origin != d.pos.Origin:
		reason = command.StopRecreated
	}
	misses := d.savedMisses()
	misses.Examined, d.filling, d.began = 0, true, 0
	read, stops := d.pos.Through, d.mirror && d.pos.Through > 0
	repeats := diverged.Doubtful
	if d.ingests.Load() && !diverged.Widened { // edges may send all that the origin has lost
		repeats = max(repeats, beyond(read, resume.Through))
	}
	if repeats > 0 && !d.mirror {
		misses.Repeats, misses.RepeatedAt = recent(misses.Repeats, misses.RepeatedAt)+repeats, uint64(time.Now().Unix())
	}
	if stops {
		resume = d.pos
		resume.Stop = reason
	}
	if err := d.store(d.ctx, &command.Copy{To: resume, Epochs: diverged.Epochs, Misses: misses}); err != nil {
		return err
	}
	if !stops && (read > 0 || repeats > 0) {
		d.env.Log.Warn("a source's origin was "+stopReason(reason)+"; the stream keeps its messages and continues with the origin's new ones",
			"stream", d.r.ID.String(), "origin", d.source.Name, "had_read_through", read, "continues_after", resume.Through, "possible_repeats", repeats)
	}
	return nil
}

func stopReason(stop command.CopyStop) string {
	if stop == command.StopRecreated {
		return "deleted and created again"
	}
	if stop == command.StopWidened {
		return "given a changed consumer that delivers earlier messages"
	}
	return "restored to an older state"
}

func stopError(name string, stop command.CopyStop) *api.Error {
	return api.ErrMirrorConsumerSetupFailed.With("err", fmt.Sprintf(
		"the mirror has stopped because stream %q was %s; it keeps its messages: delete the mirror and create it again, or remove its mirror setting",
		name, stopReason(stop)))
}

// answerDirect sets whether the mirror may answer direct gets for its origin.
func (d *driver) answerDirect(on bool) {
	if on != d.direct {
		d.direct = on
		d.env.Mirrors.set(d, on)
	}
}

// progress records that a batch has arrived from the origin, and clears the error.
func (d *driver) progress(lag uint64) {
	d.mu.Lock()
	recovered := d.warned
	d.lag, d.heard, d.err, d.warned = lag, time.Now(), nil, false
	d.mu.Unlock()
	if recovered {
		d.env.Log.Info("a stream copies its origin again", "stream", d.r.ID.String(), "origin", d.source.Name)
	}
}

// report records why copying makes no progress. It also logs the error, unless it has logged a
// warning recently.
func (d *driver) report(err error) {
	d.mu.Lock()
	changed := d.err == nil || err == nil || d.err.Error() != err.Error()
	warn := err != nil && (changed || !d.warned) && (d.warnedAt.IsZero() || time.Since(d.warnedAt) >= warnEvery)
	if d.err == nil {
		d.failedAt = time.Now()
	}
	d.err = err
	if warn {
		d.warned, d.warnedAt = true, time.Now()
	}
	d.mu.Unlock()
	if warn {
		d.env.Log.Warn("a stream cannot copy its origin", "stream", d.r.ID.String(), "origin", d.source.Name, "err", err)
	}
}

// reportFormer logs a consumer that the origin keeps for the stream from which this one was restored.
func (d *driver) reportFormer(bound bool) {
	log := d.env.Log.Warn
	if bound {
		log = d.env.Log.Info
	}
	log("a restored stream's origin keeps messages for the stream that was backed up: once that stream is gone, delete its consumer with `nats consumer rm`",
		"stream", d.r.ID.String(), "origin", d.source.Name, "consumer", d.r.Lineage.Consumer(d.key).Name, "in_use", bound)
}

// CopyStatus describes the progress of a mirror or a source.
type CopyStatus struct {
	api.StreamSourceInfo
	// Lost is how many messages, at most, a recent restore of this stream has lost for good.
	Lost           uint64
	LostAt         time.Time
	Position       command.CopyPosition
	command.Misses // Recent and Repeats are 0 after a day without any
	// Failing is for how long the driver has had an error.
	Failing time.Duration
	// Cause is the error that the field Error describes, or nil if the copy has stopped for good.
	Cause error
}

// Label returns the origin stream's name for display, with its API prefix if the stream is in
// another account or domain.
func (c *CopyStatus) Label() string {
	if c.External != nil && c.External.APIPrefix != "" {
		return c.Name + " at " + c.External.APIPrefix
	}
	return c.Name
}

// StatusLocked describes the progress of the stream's mirror or of one of its sources.
func (c *Copier) StatusLocked(src *api.StreamSource) CopyStatus {
	key := src.Key()
	st := IdleStatus(src, c.r.Machine.Copies().Position(key))
	st.Misses = c.r.Machine.Copies().Misses(key)
	st.Recent, st.Repeats = recent(st.Recent, st.MissedAt), recent(st.Repeats, st.RepeatedAt)
	d := c.drivers[key]
	if d == nil || d.ctx.Err() != nil {
		return st
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	st.Lag = d.lag
	if !d.heard.IsZero() {
		st.Active = time.Since(d.heard)
	}
	// An idle feed over a link has few heartbeats or none, so it counts as heard once a second.
	if d.feed != nil && d.feed.Alive() || d.err == nil && st.Active >= 0 && st.Active < d.heartbeat*5/4 {
		st.Active = max(st.Active, 0) % time.Second
	}
	st.Lost, st.LostAt = d.loss.recent(), d.loss.found
	err := d.err
	if err != nil {
		st.Failing = time.Since(d.failedAt)
	} else if d.feed != nil {
		err = d.feed.Paused()
	}
	if err != nil && st.Error == nil {
		failed := api.ErrSourceConsumerSetupFailed
		if d.mirror {
			failed = api.ErrMirrorConsumerSetupFailed
		}
		refused, _ := errors.AsType[*api.Error](err)
		st.Error, st.Cause = cmp.Or(refused, failed.With("err", err)), err
	}
	return st
}

// IdleStatus describes a mirror or source on a node that is not copying it, such as a follower.
func IdleStatus(src *api.StreamSource, pos command.CopyPosition) CopyStatus {
	st := CopyStatus{
		Position: pos,
		Name:     src.Name, External: src.External, Active: -1, FilterSubject: src.FilterSubject, SubjectTransforms: src.SubjectTransforms,
	}
	if pos.Stop != 0 {
		st.Error = stopError(src.Name, pos.Stop)
	}
	return st
}
