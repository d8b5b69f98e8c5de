// Package parttest has what the tests of the parts of sync/live need in place of a link.
package parttest

import (
	"context"
	"io"
	"reflect"
	"testing"

	"petiole/internal/nats/broker"
	"petiole/storage/metadb"
	"petiole/sync/frame"
	"petiole/sync/session"
	"petiole/sync/transport"
)

// Equal fails the test unless got and want are deeply equal.
func Equal[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%s: %+v, want %+v", what, got, want)
	}
}

// Broker returns a running broker without a listener.
func Broker(t *testing.T) *broker.Server {
	b, err := broker.New(broker.Options{NoListen: true})
	if err == nil {
		err = b.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { Equal(t, "the broker's shutdown", b.Shutdown(context.Background()), nil) })
	return b
}

// Meta returns an empty meta database.
func Meta(t *testing.T) *metadb.DB {
	db, err := metadb.Open(t.TempDir() + "/meta")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { Equal(t, "closing the database", db.Close(), nil) })
	return db
}

// Session returns a session without a peer, which ends with the test. The lanes that it opens write to w.
func Session(t *testing.T, w io.Writer) *session.Session {
	s := session.New(t.Context(), conn{ctx: t.Context(), w: w}, session.Hub)
	s.SendWelcome(&frame.Welcome{Features: frame.FeatureLive})
	return s
}

type conn struct {
	transport.Conn
	ctx context.Context
	w   io.Writer
}

func (c conn) Context() context.Context                             { return c.ctx }
func (c conn) Err() error                                           { return c.ctx.Err() }
func (conn) Stats() transport.Stats                                 { return transport.Stats{} }
func (c conn) OpenLane(context.Context) (transport.SendLane, error) { return lane{c.w}, nil }

type lane struct{ io.Writer }

func (lane) ID() uint64                   { return 0 }
func (lane) SetUrgency(transport.Urgency) {}
func (lane) Cancel()                      {}
