//go:build linux

package main

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

const (
	ledgerStream, ledgerSubject = "LEDGER", "ledger"
	publishersPerNode           = 3
	// requestTimeout is how long a client waits before it tries again.
	requestTimeout = 500 * time.Millisecond
)

// load holds the clients that keep the cluster busy during faults. Each connects to one node only.
type load struct {
	crowd
	cluster  *rig.Cluster
	ledger   *rig.Ledger
	reader   reader
	register register
}

// crowd runs clients that repeat their operations until it stops.
type crowd struct {
	clients []jetstream.JetStream
	gate    sync.RWMutex // each client operation holds it for reading, so that rest can pause them all
	cancel  context.CancelFunc
	wg      sync.WaitGroup
}

// connect returns a client that reconnects to its node only, and buffers nothing meanwhile.
func connect(n *rig.Node) (jetstream.JetStream, error) {
	nc, err := nats.Connect(n.URL(), nats.IgnoreDiscoveredServers(), nats.Timeout(rig.StartTimeout),
		nats.MaxReconnects(-1), nats.ReconnectWait(50*time.Millisecond), nats.ReconnectBufSize(-1),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))
	if err != nil {
		return nil, err
	}
	return jetstream.New(nc)
}

func startLoad(ctx context.Context, c *rig.Cluster, pace time.Duration) (*load, error) {
	// A publisher repeats its last message when its node returns. That may be after the default duplicate window.
	config := jetstream.StreamConfig{Name: ledgerStream, Subjects: []string{ledgerSubject}, Replicas: 3, Duplicates: time.Hour}
	if err := c.Ask(ctx, func(ctx context.Context, js jetstream.JetStream) error {
		_, err := js.CreateStream(ctx, config)
		return err
	}); err != nil {
		return nil, err
	}
	l := &load{cluster: c, ledger: rig.NewLedger()}
	if err := errors.Join(l.register.create(ctx, c), l.reader.create(ctx, c)); err != nil {
		return nil, err
	}
	ctx, l.cancel = context.WithCancel(ctx)
	for i, n := range c.Nodes {
		js, err := connect(n)
		if err != nil {
			l.stop()
			return nil, err
		}
		l.clients = append(l.clients, js)
		for k := range publishersPerNode {
			l.repeat(ctx, pace, l.publisher(js, i*publishersPerNode+k, 16, 4096))
		}
		l.repeat(ctx, 4*pace, func(ctx context.Context) error { return l.register.step(ctx, js, i) })
		l.repeat(ctx, 4*pace, func(ctx context.Context) error { return l.reader.step(ctx, js) })
	}
	return l, nil
}

// repeat keeps calling step, which is one operation of a client, until ctx ends. Steps are expected
// to fail while the cluster has a fault.
func (l *crowd) repeat(ctx context.Context, every time.Duration, step func(context.Context) error) {
	once := func() error {
		l.gate.RLock()
		defer l.gate.RUnlock()
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		return step(ctx)
	}
	l.wg.Go(func() {
		for rig.Pause(ctx, every) == nil {
			if once() != nil {
				_ = rig.Pause(ctx, 20*time.Millisecond)
			}
		}
	})
}

// publisher returns a client operation that publishes one message. The message is resent with the
// same message ID until it is acknowledged.
func (l *load) publisher(js jetstream.JetStream, id, minSize, maxSize int) func(context.Context) error {
	rows := &rig.Sized{Seed: uint64(id), Min: minSize, Max: maxSize}
	var m *nats.Msg
	return func(ctx context.Context) error {
		if m == nil {
			number, row, _ := rows.Next()
			m = &nats.Msg{Subject: ledgerSubject, Header: nats.Header{jetstream.MsgIDHeader: {nats.NewInbox()}}, Data: row.Data}
			l.ledger.Sending(id, number, number, m)
		}
		ack, err := js.PublishMsg(ctx, m, jetstream.WithRetryAttempts(0))
		if err == nil {
			l.ledger.Acked(m.Header.Get(rig.AttemptHeader), ack.Sequence, false)
			m = nil
		}
		return err
	}
}

// rest pauses all clients, calls fn, and lets the clients continue.
func (l *crowd) rest(fn func()) {
	l.gate.Lock()
	defer l.gate.Unlock()
	fn()
}

func (l *crowd) stop() {
	l.cancel()
	l.wg.Wait()
	for _, js := range l.clients {
		js.Conn().Close()
	}
}

// check stops the clients and compares what they saw with what the cluster holds.
func (l *load) check(ctx context.Context, mayRepeat bool, sum *counts) error {
	l.stop()
	held, err := l.cluster.Read(ctx, ledgerStream)
	if err != nil {
		return err
	}
	v := l.ledger.Check(ledgerStream, held)
	if !v.OK() {
		return errors.New(v.String())
	}
	operations, err := l.register.check(ctx, l.cluster)
	sum.Acknowledged += v.Acknowledged
	sum.Found += v.Found
	sum.Operations += operations
	return errors.Join(err, l.reader.check(ctx, l.cluster, held, mayRepeat))
}
