package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"text/tabwriter"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

// The benchmark cases in this file test scale: a large message, many subjects, a long log. Their
// results have absolute limits, called goals. Petiole may exceed a time limit if nats-server takes
// at least as long in the same run.

// goal is the upper limit for a figure.
type goal struct {
	name, metric string
	most         float64
	csv          bool // the limit is for retail rows, not for the sample messages
}

const (
	caseLarge    = "large-message"
	caseSubjects = "many-subjects"
	caseKeys     = "many-keys"
	caseLast     = "last-of-pattern"
	caseKilled   = "start-after-kill"

	metricPeak  = "memory at most"
	metricRest  = "memory at rest"
	metricFiles = "files"
	metricTenth = "a tenth"
	metricAll   = "all"
)

func goals() []goal {
	return []goal{
		{name: caseLarge, metric: "p50", most: 60},
		{name: caseLarge, metric: metricPeak, most: 100},
		{name: caseSubjects, metric: metricPeak, most: 130},
		{name: caseSubjects, metric: metricFiles, most: 200},
		{name: caseSubjects, metric: metricRest, most: 30},
		{name: caseKeys, metric: metricTenth, most: 1500},
		{name: caseKeys, metric: metricAll, most: 10_000},
		{name: caseLast, metric: metricTenth, most: 0.4},
		{name: caseLast, metric: metricAll, most: 2},
		{name: caseKilled, metric: "ready after", most: 1500},
		{name: caseConsumers, metric: metricTenth, most: 2000},
		{name: caseConsumers, metric: metricAll, most: 20_000},
		{name: caseStreams, metric: metricTenth, most: 3000},
		{name: caseStreams, metric: metricAll, most: 30_000},
		{name: caseStreams, metric: prefixStop + metricTenth, most: 1000},
		{name: caseStreams, metric: prefixStop + metricAll, most: 10_000},
		{name: caseDeleted, metric: "p50", most: 1},
		{name: prefixTrickle + "10-qos1-linger", metric: metricLine, most: 35},
		{name: prefixTrickle + "100-qos0-linger", metric: metricLine, most: 20},
		{name: prefixTrickle + "10-qos0-linger", metric: metricDisk, most: 900},
		{name: prefixTrickle + "10-qos0-linger-aged", metric: metricDisk, most: 900},
		{name: prefixTrickle + "sale-tcp", metric: metricLine, most: 350, csv: true},
		{name: caseDrain, metric: metricCrowd, most: 1.5},
		{name: prefixReplay + "quic-long-rows", metric: "wire", most: 20, csv: true},
		{name: prefixReplay + "tcp-long-rows", metric: "wire", most: 20, csv: true},
	}
}

func growthBenches() []benchCase {
	return []benchCase{
		{name: caseLarge, syncAlways: true, conf: "max_payload: 16777216", extra: time.Minute, run: benchLargeMessage},
		{name: caseSubjects, extra: 5 * time.Minute, most: 2, run: benchSubjects},
		{name: caseKeys, extra: 5 * time.Minute, most: 2, run: benchKeys},
		{name: caseLast, extra: 5 * time.Minute, most: 2, run: benchLast},
		{name: caseKilled, extra: 2 * time.Minute, run: benchKilled},
		{name: caseConsumers, extra: 5 * time.Minute, most: 1, run: benchConsumers},
		{name: caseStreams, extra: 10 * time.Minute, most: 1, run: benchStreams},
		{name: caseDeleted, extra: time.Minute, most: 2, run: benchDeleted},
	}
}

// benchLargeMessage measures a single publisher that sends messages of 8 MB and waits for each
// acknowledgement.
func benchLargeMessage(ctx context.Context, e *env) ([]metric, int, time.Duration, error) {
	const messages = 40
	js, err := e.publisher()
	if err != nil {
		return nil, 0, 0, err
	}
	if _, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "LARGE", Subjects: []string{"large"}}); err != nil {
		return nil, 0, 0, fmt.Errorf("create stream: %w", err)
	}
	payload := make([]byte, 8_000_000)
	for i := range payload {
		payload[i] = byte(i * i >> 8)
	}
	m, err := e.meter()
	if err != nil {
		return nil, 0, 0, err
	}
	mem := watchMemory(e.proc)
	took := make([]time.Duration, messages)
	for i := range took {
		began := time.Now()
		if _, err := js.Publish(ctx, "large", payload); err != nil {
			return nil, 0, 0, errors.Join(err, mem.stop())
		}
		took[i] = time.Since(began)
	}
	if err := mem.stop(); err != nil {
		return nil, 0, 0, err
	}
	_, cpu, err := m.stop()
	slices.Sort(took)
	return []metric{
		{"p50", "ms", "less", quantile(took, 0.5) / 1000},
		{metricPeak, "MiB", "less", mem.most()},
	}, messages, cpu, err
}

// benchSubjects stores a message of 64 bytes for each of many subjects, and then
// replaces a fifth of them.
func benchSubjects(ctx context.Context, e *env) ([]metric, int, time.Duration, error) {
	js, err := e.publisher()
	if err != nil {
		return nil, 0, 0, err
	}
	if _, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "MANY", Subjects: []string{"many.>"}, MaxMsgsPerSubject: 1}); err != nil {
		return nil, 0, 0, fmt.Errorf("create stream: %w", err)
	}
	payload := make([]byte, 64)
	message := func(i int) *nats.Msg { return &nats.Msg{Subject: "many." + strconv.Itoa(i), Data: payload} }
	m, err := e.meter()
	if err != nil {
		return nil, 0, 0, err
	}
	mem := watchMemory(e.proc)
	if err := fill(ctx, js, e.messages, message); err != nil {
		return nil, 0, 0, errors.Join(err, mem.stop())
	}
	if err := mem.stop(); err != nil {
		return nil, 0, 0, err
	}
	wall, cpu, err := m.stop()
	if err != nil {
		return nil, 0, 0, err
	}
	if err := e.stop(); err != nil {
		return nil, 0, 0, err
	}
	size, _, err := allocated(e.store())
	if err != nil {
		return nil, 0, 0, err
	}
	if err := e.start(); err != nil {
		return nil, 0, 0, err
	}
	if js, err = e.publisher(); err != nil {
		return nil, 0, 0, err
	}
	if err := fill(ctx, js, e.messages/5, func(i int) *nats.Msg { return message(5 * i) }); err != nil {
		return nil, 0, 0, err
	}
	rest := watchMemory(e.proc)
	select { // wait 45 s, because Petiole closes a stream's file only after half a minute without use
	case <-time.After(45 * time.Second):
	case <-ctx.Done():
	}
	if err := errors.Join(rest.stop(), ctx.Err()); err != nil {
		return nil, 0, 0, err
	}
	return []metric{
		rate("rate", e.messages, wall),
		{metricPeak, "MiB", "less", mem.most()},
		{metricFiles, "MiB", "less", float64(size) / (1 << 20)},
		{metricRest, "MiB", "less", rest.least()},
	}, e.messages, cpu, nil
}

// step is one stage of a benchmark that grows its data from one size to the next.
type step struct {
	name     string
	from, to int
}

// steps returns two stages: from 0 to a tenth of n, and from there to n.
func steps(n int) []step { return []step{{metricTenth, 0, n / 10}, {metricAll, n / 10, n}} }

// inSteps measures an operation at two sizes: with a tenth of the messages, and with all of them.
// The function grow adds the messages, and the function one runs the operation. The result cpu is
// the server's CPU time for the second run.
func inSteps(e *env, grow func(from, to int) error, one func(n int) (time.Duration, error)) (ms []metric, cpu time.Duration, err error) {
	for _, step := range steps(e.messages) {
		if err := grow(step.from, step.to); err != nil {
			return nil, 0, err
		}
		m, err := e.meter()
		if err != nil {
			return nil, 0, err
		}
		took, err := one(step.to)
		if err != nil {
			return nil, 0, err
		}
		if _, cpu, err = m.stop(); err != nil {
			return nil, 0, err
		}
		ms = append(ms, millis(step.name, took))
	}
	return ms, cpu, nil
}

// benchKeys measures how long it takes to list the keys of a key-value bucket.
func benchKeys(ctx context.Context, e *env) ([]metric, int, time.Duration, error) {
	js, err := e.publisher()
	if err != nil {
		return nil, 0, 0, err
	}
	kv, err := js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "B"})
	if err != nil {
		return nil, 0, 0, fmt.Errorf("create bucket: %w", err)
	}
	ms, cpu, err := inSteps(e, func(from, to int) error {
		return fill(ctx, js, to-from, func(i int) *nats.Msg {
			return &nats.Msg{Subject: "$KV.B.key." + strconv.Itoa(from+i), Data: make([]byte, 64)}
		})
	}, func(n int) (time.Duration, error) {
		began := time.Now()
		keys, err := kv.ListKeys(ctx)
		if err != nil {
			return 0, err
		}
		for range keys.Keys() {
			n--
		}
		if n != 0 {
			return 0, fmt.Errorf("%d keys are missing", n)
		}
		return time.Since(began), nil
	})
	return ms, e.messages, cpu, err
}

// lastAsked is the number of requests in the case "last-of-pattern".
const lastAsked = 50

// benchLast measures requests for the last message that matches a wildcard subject. The wildcard
// selects a thousandth of the stream's subjects, and none of those has a recent message.
func benchLast(ctx context.Context, e *env) ([]metric, int, time.Duration, error) {
	js, err := e.publisher()
	if err != nil {
		return nil, 0, 0, err
	}
	s, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "LAST", Subjects: []string{"last.>"}, AllowDirect: true})
	if err != nil {
		return nil, 0, 0, fmt.Errorf("create stream: %w", err)
	}
	last := 0
	ms, cpu, err := inSteps(e, func(from, to int) error {
		return fill(ctx, js, to-from, func(i int) *nats.Msg {
			i += from
			k := i % 1000
			if k == 7 && i < to-(to-from)/10 {
				last = i
			} else if k == 7 {
				k = 8
			}
			return &nats.Msg{Subject: fmt.Sprintf("last.%d.k%d", i, k), Data: make([]byte, 64)}
		})
	}, func(int) (time.Duration, error) {
		took := make([]time.Duration, lastAsked)
		for i := range took {
			began := time.Now()
			m, err := s.GetLastMsgForSubject(ctx, "last.*.k7")
			if err != nil {
				return 0, err
			}
			if want := fmt.Sprintf("last.%d.k7", last); m.Subject != want {
				return 0, fmt.Errorf("the last message is of %s, not of %s", m.Subject, want)
			}
			took[i] = time.Since(began)
		}
		slices.Sort(took)
		return took[lastAsked/2], nil
	})
	return ms, lastAsked, cpu, err
}

// benchKilled kills the server while messages are being published, and measures its restart.
func benchKilled(ctx context.Context, e *env) ([]metric, int, time.Duration, error) {
	_, publish, err := e.async(ctx)
	if err != nil {
		return nil, 0, 0, err
	}
	killed := false
	began := time.Now()
	if _, err := publish(func(int) bool {
		if time.Since(began) > 4*e.duration && !killed {
			killed = true
			e.proc.Kill()
		}
		return !killed
	}); !killed {
		return nil, 0, 0, err
	}
	again := time.Now()
	if err := e.start(); err != nil {
		return nil, 0, 0, err
	}
	js, err := e.publisher()
	if err != nil {
		return nil, 0, 0, err
	}
	if _, err := js.Stream(ctx, "BENCH"); err != nil {
		return nil, 0, 0, err
	}
	return []metric{millis("ready after", time.Since(again))}, 0, 0, nil
}

// memory samples a process's anonymous memory, in MiB.
type memory struct {
	end, ended chan struct{}
	low, high  int64
	err        error
}

func watchMemory(p *rig.Process) *memory {
	m := &memory{end: make(chan struct{}), ended: make(chan struct{})}
	go func() {
		defer close(m.ended)
		tick := time.NewTicker(20 * time.Millisecond)
		defer tick.Stop()
		for m.err == nil {
			var u rig.Usage
			if u, m.err = p.Usage(); m.err == nil {
				if m.high = max(m.high, u.Anon); m.low == 0 || u.Anon < m.low {
					m.low = u.Anon
				}
			}
			select {
			case <-m.end:
				return
			case <-tick.C:
			}
		}
	}()
	return m
}

func (m *memory) stop() error {
	close(m.end)
	<-m.ended
	return m.err
}

func (m *memory) most() float64  { return float64(m.high) / (1 << 20) }
func (m *memory) least() float64 { return float64(m.low) / (1 << 20) }

// judgeGoals prints each measurement that has an absolute limit beside that limit, and returns how
// many exceeded theirs.
func (r *report) judgeGoals(w io.Writer, ran func(name string) bool) (missed int, err error) {
	medians := r.medians()
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	head := false
	for _, g := range goals() {
		if !ran(g.name) || g.csv && !r.CSV {
			continue
		}
		if !head {
			fmt.Fprintln(tw, "\ncase\tmetric\tunit\tgoal\tnats-server\tpetiole\t\t")
			head = true
		}
		f := medians[key{g.name, g.metric}]
		if f == nil || len(f.peers[peerPetiole]) == 0 {
			fmt.Fprintf(tw, "%s\t%s\t-\t%s\t-\t-\tNOT MEASURED\t\n", g.name, g.metric, figure(g.most))
			missed++
			continue
		}
		limit := g.most
		if peer := f.peers[peerNATS]; len(peer) > 0 && f.Unit == "ms" { // raise a time limit to nats-server's time if that is longer, as on a busy machine; memory limits stay, because memory does not depend on the load
			limit = max(limit, median(peer))
		}
		verdict := "met"
		if median(f.peers[peerPetiole]) > limit {
			counts := 0
			verdict, counts = r.miss(key{g.name, g.metric})
			missed += counts
		}
		fmt.Fprintf(tw, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t\n", g.name, g.metric, f.Unit, figure(g.most), f.cell(peerNATS), f.cell(peerPetiole), verdict)
	}
	return missed, tw.Flush()
}
