package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// benchCase is one kind of load to measure. Its function run returns the case's metrics, the number
// of messages that it processed, and the CPU time that the server spent on them.
type benchCase struct {
	name string
	// syncAlways configures nats-server to sync to disk before each acknowledgement. Petiole does
	// that in all cases.
	syncAlways bool
	// extra extends the case's time limit beyond -duration, by this much for each million of
	// -messages.
	extra time.Duration
	// most limits the number of repetitions, for a case whose results hardly vary. 0 means no
	// limit.
	most int
	// accounts is the number of accounts with clients; 0: no accounts.
	accounts int
	// replicated runs the case on the leader of a three-node cluster. For Petiole the nodes are
	// hubs.
	replicated bool
	// hop, if set, runs the case on two nodes. It says what connects them: a route, a gateway or a
	// link.
	hop       string
	tcp       bool       // Petiole's link uses TCP instead of QUIC
	ws        bool       // the raw clients connect over WebSocket
	mqtt      bool       // the server gets an MQTT listener, and mosquitto is measured too
	replay    *replay    // if set, the case replays an edge's backlog, and has no function run
	trickle   []cell     // if set, the case consists of these cells, and has no function run
	crossings []crossing // likewise
	conf      string     // further lines of the configuration
	run       benchFunc
	// runner, if set, takes the place of runOnce, for a case that configures its own servers.
	runner runnerFunc
	// bridged says that mosquitto takes the place of nats-server, which has no bridges.
	bridged bool
	// http makes Petiole take messages by plain HTTP.
	http bool
	// tillSecret, if set, adds the user tillUser. It is that user's password, or the hash of it.
	tillSecret string
}

// runnerFunc starts one peer's servers below dir, runs the case once, and stops them.
type runnerFunc func(ctx context.Context, c benchCase, peer, binary, dir string, o *options) ([]metric, error)

// benchFunc puts a case's load on a running server.
type benchFunc func(context.Context, *env) (ms []metric, messages int, cpu time.Duration, err error)

func cases() []benchCase {
	return slices.Concat([]benchCase{
		{name: "start", run: benchStart},
		{name: "core-pubonly", run: benchRaw(shape{pubs: 1, size: 128})},
		{name: "core-1x1", run: benchRaw(shape{pubs: 1, subs: 1, size: 128})},
		{name: "core-1x1-8KiB", run: benchRaw(shape{pubs: 1, subs: 1, size: 8 << 10})},
		{name: "core-4x4", run: benchRaw(shape{pubs: 4, subs: 4, size: 128})},
		{name: "core-1x10", run: benchRaw(shape{pubs: 1, subs: 10, size: 128})},
		{name: "nats.go-pubonly", run: benchCore(shape{pubs: 1, size: 128})},
		{name: "nats.go-1x1", run: benchCore(shape{pubs: 1, subs: 1, size: 128})},
		{name: "nats.go-1x1-8KiB", run: benchCore(shape{pubs: 1, subs: 1, size: 8 << 10})},
		{name: "nats.go-4x4", run: benchCore(shape{pubs: 4, subs: 4, size: 128})},
		{name: "nats.go-1x10", run: benchCore(shape{pubs: 1, subs: 10, size: 128})},
		{name: "route-128B", hop: hopRoute, run: benchRaw(shape{pubs: 1, subs: 1, size: 128})},
		{name: "route-16KiB", hop: hopRoute, run: benchRaw(shape{pubs: 1, subs: 1, size: 16 << 10})},
		{name: "gateway-128B", hop: hopGateway, run: benchRaw(shape{pubs: 1, subs: 1, size: 128})},
		{name: "gateway-16KiB", hop: hopGateway, run: benchRaw(shape{pubs: 1, subs: 1, size: 16 << 10})},
		{name: "link-request", hop: hopDown, run: benchRequest},
		{name: "link-request-tcp", hop: hopDown, tcp: true, run: benchRequest},
		{name: caseEdges, hop: hopCrowd, most: 2},
		// Also measure nats-server without compression. By default it compresses leaf node
		// connections, as Petiole's link does, and that costs it about 2 MB for each connection.
		{name: caseEdges + "-plain", hop: hopCrowd, most: 2, conf: "compression: off"},
		{name: caseBridge, bridged: true, runner: runBridge},
		{name: "core-request", run: benchRequest},
		{name: "core-subs", run: benchSubs},
		{name: "js-sync-always", syncAlways: true, run: benchSyncPublish},
		{name: "js-async-always", syncAlways: true, run: benchAsyncPublish},
		{name: "js-async-default", run: benchAsyncPublish},
		{name: "js-consume", run: benchConsume},
		{name: "js-mirror", extra: time.Minute, run: benchMirror},
		{name: "js-backup", extra: 5 * time.Minute, run: benchBackup},
		{name: "js-restore", extra: 5 * time.Minute, run: benchRestore},
		{name: "r3-sync-always", replicated: true, syncAlways: true, run: benchSyncPublish},
		{name: "r3-async-default", replicated: true, run: benchAsyncPublish},
		{name: casePublishers, syncAlways: true, extra: 2 * time.Minute, run: benchPublishers},
		{name: "js-disk", extra: 5 * time.Minute, most: 2, run: benchDisk},
		{name: caseCompressed, extra: 5 * time.Minute, most: 2, run: benchCompressed},
	}, liveBenches(), replayBenches(), mqttBenches(), webSocketBenches(), waitBenches(), growthBenches(), trickleBenches(), lineBenches(),
		rateBenches(), delayBenches())
}

// rateBenches returns the families of cases whose target is twice the rate of the peer.
func rateBenches() []benchCase {
	return slices.Concat(bucketBenches(), objectBenches(), readerBenches(), largeBenches(), httpBenches(), bridgeOutBenches())
}

// benchStart measures how long the server takes to answer its first PING, with JetStream enabled on
// an empty store. It also measures the idle server's memory.
func benchStart(ctx context.Context, e *env) ([]metric, int, time.Duration, error) {
	select { // measure the idle server's memory one second later
	case <-ctx.Done():
		return nil, 0, 0, ctx.Err()
	case <-time.After(time.Second):
	}
	return []metric{millis("ready after", e.ready)}, 0, 0, nil
}

// meter measures the wall-clock and CPU time of a period of load. The clients run in this process,
// and their CPU time goes into e.clients.
type meter struct {
	e       *env
	start   time.Time
	cpu     time.Duration
	clients time.Duration
}

func (e *env) meter() (meter, error) {
	own, err := ownCPU()
	if err != nil {
		return meter{}, err
	}
	cpu, err := e.cpu()
	return meter{e: e, start: time.Now(), cpu: cpu, clients: own}, err
}

func (m meter) stop() (wall, cpu time.Duration, err error) {
	wall = time.Since(m.start)
	if cpu, err = m.e.cpu(); err != nil {
		return 0, 0, err
	}
	own, err := ownCPU()
	m.e.clients = own - m.clients
	return wall, cpu - m.cpu, err
}

// ownCPU is the CPU time that this process has used.
func ownCPU() (time.Duration, error) {
	var ru syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &ru); err != nil {
		return 0, fmt.Errorf("own CPU time: %w", err)
	}
	return time.Duration(ru.Utime.Nano() + ru.Stime.Nano()), nil
}

func rate(name string, n int, wall time.Duration) metric {
	return metric{name, "msg/s", "more", float64(n) / wall.Seconds()}
}

func millis(name string, d time.Duration) metric {
	return metric{name, "ms", "less", float64(d) / 1e6}
}

type shape struct {
	pubs, subs, size int
}

// benchCore returns a core NATS benchmark. sh.pubs connections publish on one subject for
// -duration, and each of sh.subs connections receives every message. The rate counts deliveries, up
// to the arrival of the last one. If there are no subscribers, it counts publishes.
func benchCore(sh shape) func(context.Context, *env) ([]metric, int, time.Duration, error) {
	return func(ctx context.Context, e *env) ([]metric, int, time.Duration, error) {
		const subject = "bench.core"
		var got atomic.Int64
		var want atomic.Int64 // number of deliveries to wait for; it is known only when publishing has ended
		want.Store(-1)
		arrived := make(chan struct{}, 1)
		subConns, err := e.connectN(sh.subs)
		if err != nil {
			return nil, 0, 0, err
		}
		for _, nc := range subConns {
			sub, err := nc.Subscribe(subject, func(*nats.Msg) {
				if got.Add(1) == want.Load() {
					arrived <- struct{}{}
				}
			})
			if err != nil {
				return nil, 0, 0, err
			}
			if err := sub.SetPendingLimits(-1, -1); err != nil {
				return nil, 0, 0, err
			}
			if err := nc.Flush(); err != nil {
				return nil, 0, 0, err
			}
		}
		pubConns, err := e.connectN(sh.pubs)
		if err != nil {
			return nil, 0, 0, err
		}
		payload := make([]byte, sh.size)
		m, err := e.meter()
		if err != nil {
			return nil, 0, 0, err
		}
		var wg sync.WaitGroup
		sent := make([]int, sh.pubs)
		errs := make([]error, sh.pubs)
		for i, nc := range pubConns {
			wg.Go(func() {
				for time.Since(m.start) < e.duration {
					for range 64 {
						if errs[i] = nc.Publish(subject, payload); errs[i] != nil {
							return
						}
						sent[i]++
					}
				}
				errs[i] = nc.FlushTimeout(20 * time.Second)
			})
		}
		wg.Wait()
		published := 0
		for i := range sent {
			published += sent[i]
			if errs[i] != nil {
				return nil, 0, 0, fmt.Errorf("publish: %w", errs[i])
			}
		}
		count := published
		if sh.subs > 0 {
			count = published * sh.subs
			want.Store(int64(count))
			if got.Load() < int64(count) {
				select {
				case <-arrived:
				case <-ctx.Done():
					return nil, 0, 0, fmt.Errorf("%d of %d deliveries are missing", int64(count)-got.Load(), count)
				}
			}
		}
		wall, cpu, err := m.stop()
		return []metric{rate("rate", count, wall)}, count, cpu, err
	}
}

// benchSubs reports the server's memory per subscription. A few clients subscribe to many distinct
// subjects.
func benchSubs(ctx context.Context, e *env) ([]metric, int, time.Duration, error) {
	const clients, each = 4, 50_000
	conns, err := e.connectN(clients)
	if err != nil {
		return nil, 0, 0, err
	}
	idle, err := e.proc.Usage()
	if err != nil {
		return nil, 0, 0, err
	}
	m, err := e.meter()
	if err != nil {
		return nil, 0, 0, err
	}
	for i, nc := range conns {
		for k := range each {
			if _, err := nc.Subscribe(fmt.Sprintf("bench.subs.%d.%d", i, k), func(*nats.Msg) {}); err != nil {
				return nil, 0, 0, err
			}
		}
		if err := nc.FlushWithContext(ctx); err != nil {
			return nil, 0, 0, err
		}
	}
	wall, cpu, err := m.stop()
	if err != nil {
		return nil, 0, 0, err
	}
	full, err := e.proc.Usage()
	if err != nil {
		return nil, 0, 0, err
	}
	const n = clients * each
	return []metric{
		{"memory each", "B", "less", float64(full.Anon-idle.Anon) / n},
		rate("subscribed", n, wall),
	}, n, cpu, nil
}

// benchRequest sends requests one after the other from one connection to a
// responder on another.
func benchRequest(ctx context.Context, e *env) ([]metric, int, time.Duration, error) {
	responder, err := cmp.Or(e.far, e).connect()
	if err != nil {
		return nil, 0, 0, err
	}
	requester, err := e.connect()
	if err != nil {
		return nil, 0, 0, err
	}
	payload := make([]byte, 128)
	if _, err := responder.Subscribe("bench.request", func(m *nats.Msg) { _ = m.Respond(payload) }); err != nil {
		return nil, 0, 0, err
	}
	if err := errors.Join(responder.Flush(), e.awaitFar(ctx)); err != nil {
		return nil, 0, 0, err
	}
	return e.roundTrips(func() error {
		_, err := requester.Request("bench.request", payload, 5*time.Second)
		return err
	})
}

// roundTrips calls the function one repeatedly for -duration, and reports the latency of the calls.
func (e *env) roundTrips(one func() error) ([]metric, int, time.Duration, error) {
	for range 50 { // warm up connections, caches and the stream's first file
		if err := one(); err != nil {
			return nil, 0, 0, err
		}
	}
	return e.timeCalls(one)
}

// timeCalls is roundTrips without the warm-up, for calls that take long. It makes at least one.
func (e *env) timeCalls(one func() error) ([]metric, int, time.Duration, error) {
	m, err := e.meter()
	if err != nil {
		return nil, 0, 0, err
	}
	var took []time.Duration
	for last := m.start; last.Sub(m.start) < e.duration; {
		if err := one(); err != nil {
			return nil, 0, 0, err
		}
		now := time.Now()
		took = append(took, now.Sub(last))
		last = now
	}
	wall, cpu, err := m.stop()
	return append(latencies(took), rate("rate", len(took), wall)), len(took), cpu, err
}

// latencies sorts the times, and returns their median and their 99th percentile.
func latencies(took []time.Duration) []metric {
	slices.Sort(took)
	return []metric{
		{"p50", "us", "less", quantile(took, 0.50)},
		{"p99", "us", "less", quantile(took, 0.99)},
	}
}

// quantile returns the q-quantile of sorted times, in microseconds.
func quantile(took []time.Duration, q float64) float64 {
	if len(took) == 0 {
		return 0
	}
	return float64(took[int(q*float64(len(took)-1))]) / 1e3
}

// stream creates the file stream that the JetStream cases use.
func (e *env) stream(ctx context.Context, opts ...jetstream.JetStreamOpt) (jetstream.JetStream, error) {
	nc, err := e.connect()
	if err != nil {
		return nil, err
	}
	js, err := jetstream.New(nc, opts...)
	if err != nil {
		return nil, err
	}
	_, err = js.CreateOrUpdateStream(ctx, jetstream.StreamConfig{
		Name: "BENCH", Subjects: []string{"bench.js"}, Storage: jetstream.FileStorage, Replicas: e.replicas, Compression: e.compression,
	})
	if err != nil {
		return nil, fmt.Errorf("create stream: %w", err)
	}
	return js, nil
}

// benchSyncPublish measures a single JetStream publisher that waits for each acknowledgement.
func benchSyncPublish(ctx context.Context, e *env) ([]metric, int, time.Duration, error) {
	js, err := e.stream(ctx)
	if err != nil {
		return nil, 0, 0, err
	}
	payload := make([]byte, 128)
	return e.roundTrips(func() error {
		_, err := js.Publish(ctx, "bench.js", payload)
		return err
	})
}

// asyncWindow is how many publishes may wait for their acknowledgement.
const asyncWindow = 4000

// benchDisk measures the disk space per message. It stores a million messages and stops the server
// cleanly, and then does both again. Only the growth from the second million counts, which excludes
// the store's fixed overhead.
func benchDisk(ctx context.Context, e *env) ([]metric, int, time.Duration, error) {
	const million = 1_000_000
	var size, reserved [2]int64
	for i := range size {
		if i > 0 {
			if err := e.start(); err != nil {
				return nil, 0, 0, err
			}
		}
		_, publish, err := e.async(ctx)
		if err != nil {
			return nil, 0, 0, err
		}
		if _, err := publish(func(sent int) bool { return sent < million }); err != nil {
			return nil, 0, 0, err
		}
		if err := e.stop(); err != nil {
			return nil, 0, 0, err
		}
		if size[i], reserved[i], err = allocated(e.store()); err != nil {
			return nil, 0, 0, err
		}
	}
	// Start the server again, because the caller expects it to be running after each case.
	if err := e.start(); err != nil {
		return nil, 0, 0, err
	}
	return []metric{
		{"disk", "B/msg", "less", float64(size[1]-size[0]) / million},
		{"all messages", "MiB", "less", float64(size[1]) / (1 << 20)},
		{"log and ballast", "MiB", "less", float64(reserved[1]) / (1 << 20)},
	}, 0, 0, nil
}

// allocated returns the disk space that is in use under dir, in bytes. size is the space for
// messages. reserved is the space that Petiole sets aside: its preallocated log, and the file that
// it frees when the disk is full.
func allocated(dir string) (size, reserved int64, err error) {
	err = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		st, ok := info.Sys().(*syscall.Stat_t)
		if !ok {
			return fmt.Errorf("no block count of %s on this system", path)
		}
		rel, err := filepath.Rel(dir, path)
		if err != nil {
			return err
		}
		if top, _, _ := strings.Cut(rel, string(filepath.Separator)); top == "wal" || top == "ballast" {
			reserved += st.Blocks * 512
		} else {
			size += st.Blocks * 512
		}
		return nil
	})
	return size, reserved, err
}

// async returns a JetStream context that allows a limited number of unacknowledged publishes, and a
// function that publishes through it. That function publishes until more returns false, waits for
// all acknowledgements, and returns their number.
func (e *env) async(ctx context.Context) (jetstream.JetStream, func(more func(sent int) bool) (int, error), error) {
	var acked atomic.Int64
	var failed atomic.Pointer[error]
	js, err := e.stream(ctx,
		jetstream.WithPublishAsyncMaxPending(cmp.Or(e.window, asyncWindow)),
		jetstream.WithPublishAsyncAckHandler(func(jetstream.JetStream, *nats.Msg, *jetstream.PubAck) { acked.Add(1) }),
		jetstream.WithPublishAsyncErrHandler(func(_ jetstream.JetStream, _ *nats.Msg, err error) { failed.CompareAndSwap(nil, &err) }))
	if err != nil {
		return nil, nil, err
	}
	payload := make([]byte, 128)
	return js, func(more func(int) bool) (int, error) {
		sent := 0
		for ; more(sent); sent++ {
			if e.payload != nil {
				payload = e.payload(sent)
			}
			if _, err := js.PublishAsync("bench.js", payload, jetstream.WithStallWait(20*time.Second)); err != nil {
				return 0, fmt.Errorf("publish %d: %w", sent, err)
			}
		}
		select {
		case <-js.PublishAsyncComplete():
		case <-ctx.Done():
			return 0, fmt.Errorf("%d of %d acknowledgements are missing", int64(sent)-acked.Load(), sent)
		}
		if err := failed.Load(); err != nil {
			return 0, fmt.Errorf("publish: %w", *err)
		}
		return sent, nil
	}, nil
}

// benchAsyncPublish measures a single JetStream publisher that has up to asyncWindow publishes in
// flight.
func benchAsyncPublish(ctx context.Context, e *env) ([]metric, int, time.Duration, error) {
	_, publish, err := e.async(ctx)
	if err != nil {
		return nil, 0, 0, err
	}
	m, err := e.meter()
	if err != nil {
		return nil, 0, 0, err
	}
	n, err := publish(func(int) bool { return time.Since(m.start) < e.duration })
	if err != nil {
		return nil, 0, 0, err
	}
	wall, cpu, err := m.stop()
	return []metric{rate("rate", n, wall)}, n, cpu, err
}

// benchConsume fetches a filled stream in batches of 500 through a durable pull
// consumer and acknowledges each message.
func benchConsume(ctx context.Context, e *env) ([]metric, int, time.Duration, error) {
	const stored, batch = 200_000, 500
	js, publish, err := e.async(ctx)
	if err != nil {
		return nil, 0, 0, err
	}
	if _, err := publish(func(sent int) bool { return sent < stored }); err != nil {
		return nil, 0, 0, fmt.Errorf("fill the stream: %w", err)
	}
	cons, err := js.CreateConsumer(ctx, "BENCH", jetstream.ConsumerConfig{
		Durable: "bench", AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: 4 * batch,
	})
	if err != nil {
		return nil, 0, 0, err
	}
	m, err := e.meter()
	if err != nil {
		return nil, 0, 0, err
	}
	got := 0
	for got < stored && time.Since(m.start) < 2*e.duration {
		msgs, err := cons.Fetch(batch, jetstream.FetchMaxWait(5*time.Second))
		if err != nil {
			return nil, 0, 0, err
		}
		n := 0
		for msg := range msgs.Messages() {
			n++
			if err := msg.Ack(); err != nil {
				return nil, 0, 0, err
			}
		}
		if err := msgs.Error(); err != nil {
			return nil, 0, 0, fmt.Errorf("fetch: %w", err)
		}
		if n == 0 {
			return nil, 0, 0, fmt.Errorf("fetch brought nothing with %d of %d messages received", got, stored)
		}
		got += n
	}
	wall, cpu, err := m.stop()
	return []metric{rate("rate", got, wall)}, got, cpu, err
}
