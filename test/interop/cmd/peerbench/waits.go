package main

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"text/tabwriter"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// The cases "wait-*" show whether one stream delays another. A stream with -messages messages does
// a large removal or scan. Meanwhile one synchronous client publishes to it, and one to another
// stream. The result is each client's longest wait.
const prefixWait = "wait-"

// The names of the metrics that the "wait-*" cases report.
const (
	metricIdle  = "longest wait beside an idle stream"
	metricOther = "longest wait"
	metricOwn   = "longest wait to the busy stream"
	metricDone  = "done after"
)

// These are the limits on how much longer a publisher may wait than it does while the stream is
// idle. One is for a publisher to another stream, and one for a publisher to the busy stream. If
// nats-server's wait is longer than that, it becomes the limit.
const (
	otherMayWait = 50 * time.Millisecond
	ownMayWait   = 200 * time.Millisecond
)

// waitCase is one way to keep a stream busy.
type waitCase struct {
	name string
	cfg  jetstream.StreamConfig // the busy stream's configuration, except for its name and subjects
	// subjects returns how many distinct subjects the stream's n messages are spread over.
	subjects func(n int) int
	header   func(i, n int) nats.Header // returns the header of message i; nil: no headers
	// prepare runs before the stream is filled. It may be nil.
	prepare func(ctx context.Context, e *env, js jetstream.JetStream, s jetstream.Stream) error
	// begin sends the request that starts the stream's long operation, and returns when the request
	// is answered.
	begin func(ctx context.Context, js jetstream.JetStream, s jetstream.Stream) error
	// left returns how many of the stream's n messages remain when the long operation is done.
	left    func(n int) int
	crowded bool // the stream has many consumers
}

// newMessages is the number of messages published at once to a stream with many consumers.
const newMessages = 5000

func few(int) int          { return 1000 }
func halfAsMany(n int) int { return n / 2 }

// fillTime is the time allowed for storing messages that must expire together.
const fillTime = 20 * time.Second

// change returns a function for waitCase.begin that updates the stream's configuration with edit.
func change(edit func(*jetstream.StreamConfig)) func(context.Context, jetstream.JetStream, jetstream.Stream) error {
	return func(ctx context.Context, js jetstream.JetStream, s jetstream.Stream) error {
		cfg := s.CachedInfo().Config
		edit(&cfg)
		_, err := js.UpdateStream(ctx, cfg)
		return err
	}
}

func purge(opts ...jetstream.StreamPurgeOpt) func(context.Context, jetstream.JetStream, jetstream.Stream) error {
	return func(ctx context.Context, _ jetstream.JetStream, s jetstream.Stream) error {
		return s.Purge(ctx, opts...)
	}
}

func waitCases() []waitCase {
	all := func(n int) int { return n }
	none := func(int) int { return 0 }
	begun := time.Time{}
	return append([]waitCase{
		{
			name: "max-msgs-per-subject", subjects: few, left: few,
			begin: change(func(c *jetstream.StreamConfig) { c.MaxMsgsPerSubject = 1 }),
		},
		{
			name: "max-msgs-of-many-subjects", subjects: halfAsMany, left: halfAsMany,
			begin: change(func(c *jetstream.StreamConfig) { c.MaxMsgsPerSubject = 1 }),
		},
		{
			name: "max-msgs", subjects: few, left: func(int) int { return 10 },
			begin: change(func(c *jetstream.StreamConfig) { c.MaxMsgs = 10 }),
		},
		{
			name: "max-age", subjects: few, left: none,
			begin: change(func(c *jetstream.StreamConfig) { c.MaxAge, c.Duplicates = time.Second, time.Second }),
		},
		{
			name: "max-age-markers", subjects: halfAsMany, left: none,
			cfg:   jetstream.StreamConfig{AllowMsgTTL: true, AllowRollup: true, SubjectDeleteMarkerTTL: time.Second},
			begin: change(func(c *jetstream.StreamConfig) { c.MaxAge, c.Duplicates = time.Second, time.Second }),
		},
		{
			name: "allow-msg-ttl", subjects: few, left: all,
			begin: change(func(c *jetstream.StreamConfig) { c.AllowMsgTTL = true }),
		},
		{
			name: "ttls", subjects: few, left: none, cfg: jetstream.StreamConfig{AllowMsgTTL: true},
			header: func(i, _ int) nats.Header {
				if i == 0 {
					begun = time.Now()
				}
				ttl := max(fillTime-time.Since(begun).Truncate(time.Second), time.Second)
				return nats.Header{jetstream.MsgTTLHeader: {ttl.String()}}
			},
			begin: func(context.Context, jetstream.JetStream, jetstream.Stream) error { return nil },
		},
		{
			name: "purge-keep", subjects: few, left: func(int) int { return 10 },
			begin: purge(jetstream.WithPurgeKeep(10)),
		},
		{
			name: "purge-wildcard", subjects: halfAsMany, left: halfAsMany,
			begin: purge(jetstream.WithPurgeSubject("busy.*.1")),
		},
		{
			name: "consumers", subjects: few, left: func(n int) int { return n + newMessages },
			begin: func(ctx context.Context, js jetstream.JetStream, _ jetstream.Stream) error {
				return fill(ctx, js, newMessages, func(i int) *nats.Msg { return &nats.Msg{Subject: busySubject(i, 10)} })
			},
			crowded: true,
		},
	}, searchCases()...)
}

// waitBenches converts the wait cases to benchCases.
func waitBenches() (out []benchCase) {
	for _, c := range waitCases() {
		out = append(out, benchCase{name: prefixWait + c.name, extra: 3 * time.Minute, most: 2, run: c.run})
	}
	return append(out,
		benchCase{name: "expire-never", extra: time.Minute, run: benchNever},
		benchCase{name: "expire-large", extra: time.Minute, run: benchLarge})
}

// busySubject returns the subject of message i. The subjects of odd-numbered messages match
// "busy.*.1".
func busySubject(i, subjects int) string { return fmt.Sprintf("busy.%d.%d", i%subjects, i%2) }

func (c *waitCase) run(ctx context.Context, e *env) ([]metric, int, time.Duration, error) {
	n := e.messages
	js, err := e.publisher()
	if err != nil {
		return nil, 0, 0, err
	}
	cfg := c.cfg
	cfg.Name, cfg.Subjects, cfg.MaxConsumers = "BUSY", []string{"busy.>"}, e.crowd()
	s, err := js.CreateStream(ctx, cfg)
	if err != nil {
		return nil, 0, 0, fmt.Errorf("create stream: %w", err)
	}
	if _, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "OTHER", Subjects: []string{"other"}}); err != nil {
		return nil, 0, 0, fmt.Errorf("create stream: %w", err)
	}
	if c.prepare != nil {
		if err := c.prepare(ctx, e, js, s); err != nil {
			return nil, 0, 0, fmt.Errorf("prepare: %w", err)
		}
	}
	subjects := max(c.subjects(n), 2)
	if err := fill(ctx, js, n, func(i int) *nats.Msg {
		m := &nats.Msg{Subject: busySubject(i, subjects), Data: make([]byte, 100)}
		if c.header != nil {
			m.Header = c.header(i, n)
		}
		return m
	}); err != nil {
		return nil, 0, 0, err
	}
	if c.crowded {
		if err := createConsumers(ctx, s, 0, e.crowd(), "busy.*.1"); err != nil {
			return nil, 0, 0, err
		}
	}
	m, err := e.meter()
	if err != nil {
		return nil, 0, 0, err
	}
	idle, err := e.probe("other")
	if err != nil {
		return nil, 0, 0, err
	}
	select {
	case <-ctx.Done():
		return nil, 0, 0, ctx.Err()
	case <-time.After(e.duration):
	}
	beside, err := idle.stop()
	if err != nil {
		return nil, 0, 0, err
	}
	other, err := e.probe("other")
	if err != nil {
		return nil, 0, 0, err
	}
	own, err := e.probe("busy.own")
	if err != nil {
		return nil, 0, 0, err
	}
	began := time.Now()
	if err := c.begin(ctx, js, s); err != nil {
		return nil, 0, 0, fmt.Errorf("begin: %w", err)
	}
	for {
		info, err := s.Info(ctx)
		if err != nil {
			return nil, 0, 0, err
		}
		if info.State.Msgs <= uint64(c.left(n))+own.count.Load()+1 { // the operation is done; the messages that were published meanwhile may remain in addition
			break
		}
		select {
		case <-ctx.Done():
			return nil, 0, 0, fmt.Errorf("%d messages are left: %w", info.State.Msgs, ctx.Err())
		case <-time.After(20 * time.Millisecond):
		}
	}
	done := time.Since(began)
	waited, err := other.stop()
	if err != nil {
		return nil, 0, 0, err
	}
	waitedOwn, err := own.stop()
	if err != nil {
		return nil, 0, 0, err
	}
	_, cpu, err := m.stop()
	return []metric{
		millis(metricIdle, beside),
		millis(metricOther, waited),
		millis(metricOwn, waitedOwn),
		millis(metricDone, done),
	}, int(other.count.Load() + own.count.Load()), cpu, err
}

// publisher returns a JetStream context for asynchronous publishing, with a limited number of
// publishes in flight.
func (e *env) publisher() (jetstream.JetStream, error) {
	nc, err := e.connect()
	if err != nil {
		return nil, err
	}
	return jetstream.New(nc, jetstream.WithPublishAsyncMaxPending(asyncWindow), jetstream.WithDefaultTimeout(time.Minute))
}

// fill publishes n messages and waits until all are stored.
func fill(ctx context.Context, js jetstream.JetStream, n int, message func(i int) *nats.Msg) error {
	var last jetstream.PubAckFuture
	for i := range n {
		f, err := js.PublishMsgAsync(message(i), jetstream.WithStallWait(20*time.Second))
		if err != nil {
			return fmt.Errorf("publish %d: %w", i, err)
		}
		last = f
	}
	select {
	case <-js.PublishAsyncComplete():
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case <-last.Ok():
		return nil
	case err := <-last.Err():
		return fmt.Errorf("publish: %w", err)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// probe publishes to a subject, one message after the other, until it is stopped.
type probe struct {
	nc      *nats.Conn
	end     chan struct{}
	ended   chan struct{}
	count   atomic.Uint64
	longest time.Duration // highest latency
	err     error
}

func (e *env) probe(subject string) (*probe, error) {
	nc, err := e.connect()
	if err != nil {
		return nil, err
	}
	p := &probe{nc: nc, end: make(chan struct{}), ended: make(chan struct{})}
	go p.run(subject)
	return p, nil
}

func (p *probe) run(subject string) {
	defer close(p.ended)
	payload := make([]byte, 100)
	for {
		select {
		case <-p.end:
			return
		default:
		}
		began := time.Now()
		m, err := p.nc.Request(subject, payload, time.Minute)
		if err == nil && strings.Contains(string(m.Data), `"error"`) {
			err = fmt.Errorf("the server says %s", m.Data)
		}
		if err != nil {
			p.err = fmt.Errorf("publish to %s: %w", subject, err)
			return
		}
		p.longest = max(p.longest, time.Since(began))
		p.count.Add(1)
	}
}

// stop ends the publishing, and returns the highest latency of a publish.
func (p *probe) stop() (time.Duration, error) {
	close(p.end)
	<-p.ended
	p.nc.Close()
	return p.longest, p.err
}

// benchNever measures publishing to a stream in which some messages expire and others never do.
func benchNever(ctx context.Context, e *env) ([]metric, int, time.Duration, error) {
	return e.beside(ctx, jetstream.StreamConfig{MaxAge: time.Second, Duplicates: time.Second}, e.messages/10, func(i int) *nats.Msg {
		return &nats.Msg{Subject: busySubject(i, 1000), Data: make([]byte, 100), Header: nats.Header{jetstream.MsgTTLHeader: {"never"}}}
	})
}

// benchLarge measures publishing to a stream in which a large message is the next to expire.
func benchLarge(ctx context.Context, e *env) ([]metric, int, time.Duration, error) {
	return e.beside(ctx, jetstream.StreamConfig{}, e.messages/10, func(i int) *nats.Msg {
		if i > 0 { // the small messages that follow the large one push it out of the server's memory
			return &nats.Msg{Subject: busySubject(i, 1000), Data: make([]byte, 100)}
		}
		return &nats.Msg{Subject: "busy.large", Data: make([]byte, 1_000_000), Header: nats.Header{jetstream.MsgTTLHeader: {"1h"}}}
	})
}

// beside measures the publish rate of a stream that already holds n messages.
func (e *env) beside(ctx context.Context, cfg jetstream.StreamConfig, n int, message func(i int) *nats.Msg) ([]metric, int, time.Duration, error) {
	js, err := e.publisher()
	if err != nil {
		return nil, 0, 0, err
	}
	cfg.Name, cfg.Subjects, cfg.AllowMsgTTL = "BUSY", []string{"busy.>"}, true
	if _, err := js.CreateStream(ctx, cfg); err != nil {
		return nil, 0, 0, fmt.Errorf("create stream: %w", err)
	}
	if err := fill(ctx, js, n, message); err != nil {
		return nil, 0, 0, err
	}
	m, err := e.meter()
	if err != nil {
		return nil, 0, 0, err
	}
	count := 0
	payload := make([]byte, 100)
	for time.Since(m.start) < e.duration {
		if err := fill(ctx, js, 1000, func(int) *nats.Msg { return &nats.Msg{Subject: "busy.new", Data: payload} }); err != nil {
			return nil, 0, 0, err
		}
		count += 1000
	}
	wall, cpu, err := m.stop()
	return []metric{rate("rate", count, wall)}, count, cpu, err
}

// judgeWaits prints the results of the cases "wait-*" with their limits, and returns how many
// exceed them.
func (r *report) judgeWaits(w io.Writer, ran func(name string) bool) (missed int, err error) {
	medians := r.medians()
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	head := false
	for _, c := range waitCases() {
		name := prefixWait + c.name
		if !ran(name) {
			continue
		}
		if !head {
			fmt.Fprintln(tw, "\ncase\tpublishers of\twait ms\tlimit ms\tnats-server's ms\t\t")
			head = true
		}
		idle := medians[key{name, metricIdle}]
		for _, line := range []struct {
			who, metric string
			may         time.Duration
		}{{"another stream", metricOther, otherMayWait}, {"the busy one", metricOwn, ownMayWait}} {
			f := medians[key{name, line.metric}]
			if f == nil || idle == nil || len(f.peers[peerPetiole]) == 0 {
				fmt.Fprintf(tw, "%s\t%s\t-\t-\t-\tNOT MEASURED\t\n", name, line.who)
				missed++
				continue
			}
			limit := median(idle.peers[peerPetiole]) + float64(line.may)/1e6
			if peer := f.peers[peerNATS]; len(peer) > 0 {
				limit = max(limit, median(peer))
			}
			waited, verdict := median(f.peers[peerPetiole]), "met"
			if waited > limit {
				counts := 0
				verdict, counts = r.miss(key{name, line.metric})
				missed += counts
			}
			fmt.Fprintf(tw, "%s\t%s\t%s\t%s\t%s\t%s\t\n", name, line.who, figure(waited), figure(limit), f.cell(peerNATS), verdict)
		}
	}
	return missed, tw.Flush()
}
