// Package enginetest joins a broker and a JetStream engine, for tests that need no whole program.
package enginetest

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"petiole/internal/jetstream"
	"petiole/internal/nats/broker"
)

// Start runs an engine on a broker without a port, until [Stop] or the end of the test.
// Clients connect with nats.InProcessServer.
func Start(t testing.TB, o jetstream.Options) (*broker.Server, *jetstream.Engine) {
	t.Helper()
	b, e, err := Open(broker.Options{NoListen: true, JetStream: true}, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { Stop(t, b, e) })
	if err := b.Start(); err != nil {
		t.Fatal(err)
	}
	return b, e
}

// Open is for tests that add services or inject faults. The caller starts the broker, and ends both.
func Open(bo broker.Options, o jetstream.Options) (*broker.Server, *jetstream.Engine, error) {
	var opened atomic.Pointer[jetstream.Engine]
	bo.AfterRead = func() {
		if e := opened.Load(); e != nil {
			e.AfterRead()
		}
	}
	b, err := broker.New(bo)
	if err != nil {
		return nil, nil, err
	}
	o.Account, o.ServerName = b.Account(), b.Name
	e, err := jetstream.Open(o)
	if err != nil {
		return nil, nil, errors.Join(err, b.Shutdown(context.Background()))
	}
	opened.Store(e)
	return b, e, nil
}

// Stop ends both cleanly. It may be called again.
func Stop(t testing.TB, b *broker.Server, e *jetstream.Engine) {
	t.Helper()
	if err := errors.Join(b.Shutdown(context.Background()), e.Close()); err != nil {
		t.Error(err)
	}
}
