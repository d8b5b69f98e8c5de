package origin

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/nats/broker"
)

const (
	// After a consumer fails, the feed pauses before it creates the next one. The pause doubles
	// from minPause to maxPause. Requests to another domain may cross a metered connection, so
	// there it doubles up to maxDomainPause.
	minPause       = 25 * time.Millisecond
	maxPause       = 500 * time.Millisecond
	maxDomainPause = 30 * time.Second
	// These are the heartbeat intervals requested from an origin in the same account, from an
	// external one, from another domain behind a leaf node, and from one across the link. The link
	// reports a lost node itself; see watchRoute.
	heartbeat         = 500 * time.Millisecond
	externalHeartbeat = time.Second
	leafHeartbeat     = 2 * time.Second
	domainHeartbeat   = 30 * time.Second
	// heartbeatDelay is how late the heartbeat of an origin in the same account may be. The sum with
	// heartbeat is a second, so copying resumes within a second of a killed origin's return.
	heartbeatDelay = 500 * time.Millisecond
	// The wait for a response doubles from minTimeout to maxTimeout while none arrives.
	minTimeout = time.Second
	maxTimeout = 16 * time.Second
	// leafTimeout is the first wait for a response through a leaf node. An election there swallows requests.
	leafTimeout = 3 * time.Second
	// client.grace doubles from minGrace to maxGrace while new consumers send nothing, because a slow
	// line or a stopped budget may be the cause.
	minGrace = 3 * time.Second
	maxGrace = 4 * domainHeartbeat
	// rechooseAfter is how long a feed tries to reach another domain's API before it ends. The link
	// may serve the origin by then, because a right or the origin's retention has changed.
	rechooseAfter = time.Minute
)

// Consumers is the [Provider] that reads an origin stream through a push consumer, with
// nats-server's protocol. It sends ordinary requests in the account of the mirror or source, so it
// reaches every stream that a client of that account can reach. The zero value is ready to use.
type Consumers struct {
	queued atomic.Int64 // bytes that all feeds together have received, and that are not yet confirmed as stored
}

// consumerFeed reads an origin stream through a consumer. After each failure it reports the error
// and creates a new consumer. Next returns [DivergedError], the context's error, or after
// rechooseAfter the reason why an origin in another domain cannot be reached.
type consumerFeed struct {
	client
	all     *Consumers
	pos     command.CopyPosition // the last position that the mirror or source has confirmed as stored
	unwatch func()

	session *session // the current consumer's deliveries; nil while there is no consumer
	reading branch   // of that consumer
	current *batch   // the batch that awaits Confirm
	pause   retry.Backoff
	// doubtful is set if the last consumer failed without sending anything. Successfully creating
	// another consumer then does not prove that deliveries can arrive, so the error shown in
	// STREAM.INFO is not cleared yet.
	doubtful bool
}

// Open implements [Provider]. It sends nothing: Next creates the consumer.
func (c *Consumers) Open(_ context.Context, req *Request) (Feed, error) {
	f := &consumerFeed{client: newClient(req), all: c, pos: req.Position, unwatch: func() {}}
	if f.readsItself() {
		return nil, errCycle
	}
	if f.domain {
		if err := f.watchRoute(); err != nil {
			return nil, err
		}
	}
	return f, nil
}

// readsItself reports whether an external prefix leads back to the copying stream, and no transform
// keeps a message from being copied for ever.
func (f *consumerFeed) readsItself() bool {
	src, cfg := f.req.Source, f.req.Config
	renames := cfg.SubjectTransform != nil || slices.ContainsFunc(src.SubjectTransforms, func(t api.SubjectTransform) bool { return t.Destination != "" })
	return src.Name == cfg.Name && !renames && f.req.Account.Mapped(f.prefix+".INFO") == localPrefix+".INFO"
}

// watchRoute signals whenever the origin's API gains or loses subscribers. That detects a broken
// link quickly: heartbeats from another domain are rare, but a link withdraws its subscriptions
// when it goes down.
func (f *consumerFeed) watchRoute() error {
	rerouted := lifecycle.NewSignal()
	watcher := f.req.Account.NewLeaf(broker.LeafOptions{Name: f.self.Name}) // this broker.Leaf only observes other clients' subscriptions, and has none of its own
	if _, err := watcher.Watch(f.prefix+".CONSUMER.>", func(in broker.Interest, _ bool) {
		if strings.HasPrefix(in.Subject, f.prefix) { // ignore wider wildcards such as ">": their subscribers only listen, and do not serve the API
			rerouted.Wake()
		}
	}); err != nil {
		watcher.Close()
		return err
	}
	select {
	case <-rerouted: // discard the signal for the subscriptions that already exist
	default:
	}
	f.rerouted, f.unwatch = rerouted, watcher.Close
	return nil
}

// Release implements [Provider]. It deletes the durable consumer that was created for the mirror or
// source on a work-queue or interest stream. A consumer that the user named in the configuration is
// left alone.
func (c *Consumers) Release(ctx context.Context, req *Request) {
	if req.Source.Consumer != nil {
		return
	}
	for cl := newClient(req); !cl.deleteConsumer(ctx, req.ConsumerName()) && ctx.Err() == nil; {
		retry.SleepOrWake(ctx, maxPause, cl.rerouted)
	}
}

func (f *consumerFeed) Next(ctx context.Context) (*Batch, error) {
	for began := time.Now(); ; {
		b, err := f.next(ctx)
		if err == nil {
			f.current, b.Epochs = b, nil
			if !slices.Equal(f.reading, f.branch) {
				b.Epochs = f.reading
			}
			return &b.Batch, nil
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if diverged, ok := errors.AsType[*DivergedError](err); ok {
			return nil, diverged
		}
		if f.domain && f.session == nil && time.Since(began) >= rechooseAfter && (errors.Is(err, errNoResponders) || errors.Is(err, errNoResponse)) {
			return nil, err
		}
		if f.session != nil {
			began = time.Now()
		}
		f.fail(ctx, err)
	}
}

func (f *consumerFeed) next(ctx context.Context) (*batch, error) {
	if f.session == nil {
		if err := f.connect(ctx); err != nil {
			return nil, err
		}
	}
	return f.session.next(ctx)
}

// connect creates or resets the consumer, checks the origin's history, and subscribes.
func (f *consumerFeed) connect(ctx context.Context) error {
	began := time.Now()
	c, err := f.startConsumer(ctx, &f.pos)
	if err != nil {
		return err
	}
	if err := f.checkEpochs(ctx, c, &f.pos, time.Since(began)); err != nil {
		return err
	}
	doubtful, err := f.firstDoubtful(ctx, c, &f.pos)
	if doubtful > 0 { // the session checks each message that is delivered again
		earlier := f.pos
		earlier.Through = doubtful - 1
		c, err = f.startConsumer(ctx, &earlier)
	}
	if err != nil {
		return err
	}
	if c.Config.AckPolicy != api.AckNone && f.pos.Started() {
		f.req.ReportSkipped(f.start(c).Through - f.pos.Through)
	}
	f.reading = c.branch
	f.grace = max(f.grace, min(4*time.Since(began), maxGrace)) // where requests are slow, deliveries are slow too
	f.session, err = newSession(&f.client, &f.all.queued, c, f.start(c), !f.doubtful)
	if err == nil {
		f.retireFormer(ctx, c)
	}
	return err
}

// start returns the position in the origin stream from which the deliveries of the new consumer c
// continue.
func (f *consumerFeed) start(c *consumerInfo) command.CopyPosition {
	at := command.CopyPosition{Origin: c.identity, Through: f.pos.Through, Newest: f.pos.Newest, Selection: f.pos.Selection}
	if c.Delivered.Consumer == 0 { // the consumer has delivered nothing yet, so it has skipped only messages that are not wanted
		at.Through = max(at.Through, c.Delivered.Stream)
	}
	return at
}

// fail ends the current consumer's session, reports the error, and pauses before the next attempt.
func (f *consumerFeed) fail(ctx context.Context, err error) {
	worked := false
	if s := f.session; s != nil {
		worked = s.close()
		f.session, f.doubtful = nil, !worked && !errors.Is(err, errRerouted)
		if worked {
			f.grace, f.pause = minGrace, 0
		} else if f.doubtful {
			f.grace = min(2*f.grace, maxGrace)
		}
	}
	limit := maxPause
	if f.domain && !errors.Is(err, errNoResponders) {
		limit = maxDomainPause
	}
	// A working consumer ends whenever the origin's leader changes. So report an error only if the
	// consumer never worked.
	if !worked && !errors.Is(err, errRerouted) {
		f.req.Report(err)
	}
	retry.SleepOrWake(ctx, f.pause.Next(minPause, limit), f.rerouted)
}

func (f *consumerFeed) Confirm(pos command.CopyPosition) {
	if pos.Step != f.pos.Step && len(f.reading) > 0 {
		f.branch = f.reading
	}
	f.pos = pos
	f.session.confirm(f.current)
	f.current = nil
}

func (f *consumerFeed) Close() {
	f.unwatch()
	if f.session != nil {
		f.session.close()
	}
}
