//go:build linux

package rig

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// Rows is a source of rows, the messages to publish. Implementations are safe for concurrent use.
type Rows interface {
	// Next returns the next message to publish, and its number. ok is false if none is left.
	Next() (row int, what Row, ok bool)
	// Again returns a message whose publish was not acknowledged to the source, so that it can be
	// published again.
	Again(row int)
}

// Load is one publisher with a connection of its own.
type Load struct {
	URL       string
	Prefix    string // prefix that is put before each message's subject
	Publisher int    // the publisher's number in the ledger; no two Loads may share one
	Window    int    // maximum number of unacknowledged publishes; with 1, the publisher waits for each acknowledgement
	Plain     bool   // use core NATS publishes, which are not acknowledged
	Ledger    *Ledger
	Rows      Rows
	// Pace, if set, is called before each publish and may block.
	Pace func(context.Context) error

	number int
}

// ErrConnection is returned by Load.Run when the server went away.
var ErrConnection = errors.New("connection lost")

// Run publishes until ctx ends or no messages are left, and then returns nil. It returns
// [ErrConnection] if the connection is lost. Messages without an acknowledgement are returned to
// Rows. Run may be called again after it has returned.
func (l *Load) Run(ctx context.Context) error {
	nc, err := nats.Connect(l.URL, nats.NoReconnect(), nats.Timeout(20*time.Second), nats.ErrorHandler(quiet))
	if err != nil {
		return fmt.Errorf("publisher %d: %w: %w", l.Publisher, ErrConnection, err)
	}
	defer nc.Close()
	lost := nc.StatusChanged(nats.CLOSED)
	var mu sync.Mutex
	pending := map[string]int{} // maps the attempt ID of each unacknowledged publish to the number of its message in Rows
	slots := make(chan struct{}, l.Window)
	finish := func(id string) {
		mu.Lock()
		_, known := pending[id]
		delete(pending, id)
		mu.Unlock()
		if known {
			<-slots
		}
	}
	var refused error
	js, err := jetstream.New(nc,
		jetstream.WithPublishAsyncMaxPending(2*l.Window),
		jetstream.WithPublishAsyncAckHandler(func(_ jetstream.JetStream, m *nats.Msg, ack *jetstream.PubAck) {
			id := m.Header.Get(AttemptHeader)
			l.Ledger.Acked(id, ack.Sequence, ack.Duplicate)
			finish(id)
		}),
		jetstream.WithPublishAsyncErrHandler(func(_ jetstream.JetStream, m *nats.Msg, err error) {
			// A refused publish keeps occupying its place among the Window publishes in flight, and
			// its message stays in pending. Run then ends below, and returns that message to Rows.
			mu.Lock()
			defer mu.Unlock()
			if refused == nil {
				refused = fmt.Errorf("publish %s: %w", m.Header.Get(AttemptHeader), err)
			}
		}))
	if err != nil {
		return err
	}
	defer func() {
		nc.Close()
		mu.Lock()
		defer mu.Unlock()
		for _, row := range pending {
			l.Rows.Again(row)
		}
		clear(pending)
	}()
	failed := func() error {
		mu.Lock()
		defer mu.Unlock()
		return fmt.Errorf("publisher %d: %w: %w", l.Publisher, ErrConnection, errors.Join(nc.LastError(), refused))
	}
	for {
		if l.Pace != nil {
			if err := l.Pace(ctx); err != nil {
				return nil
			}
		}
		select {
		case slots <- struct{}{}:
		case <-lost:
			return failed()
		case <-ctx.Done():
			return nil
		}
		if ctx.Err() != nil {
			return nil
		}
		row, what, ok := l.Rows.Next()
		if !ok {
			<-slots
			break
		}
		l.number++
		m := &nats.Msg{Subject: l.Prefix + what.Subject, Header: nats.Header{}, Data: what.Data}
		maps.Copy(m.Header, what.Header)
		l.Ledger.Sending(l.Publisher, l.number, row, m)
		id := m.Header.Get(AttemptHeader)
		if l.Plain {
			<-slots
			if err := nc.PublishMsg(m); err != nil {
				return failed()
			}
			continue
		}
		mu.Lock()
		pending[id] = row
		mu.Unlock()
		if _, err := js.PublishMsgAsync(m, jetstream.WithStallWait(10*time.Second)); err != nil {
			return failed()
		}
	}
	if l.Plain {
		if err := nc.FlushTimeout(10 * time.Second); err != nil {
			return failed()
		}
		return nil
	}
	for range l.Window { // acquire every slot of the window, which succeeds only when all publishes have been acknowledged
		select {
		case slots <- struct{}{}:
		case <-lost:
			return failed()
		case <-ctx.Done():
			return nil
		}
	}
	return nil
}

// quiet is an error handler that stops the NATS client from printing the errors that the rig causes
// on purpose. Load.Run returns the relevant errors.
func quiet(*nats.Conn, *nats.Subscription, error) {}

// ReadStream returns a stream's messages in stream order, starting at the sequence from.
func ReadStream(ctx context.Context, nc *nats.Conn, stream string, from uint64) ([]Held, error) {
	js, err := jetstream.New(nc)
	if err != nil {
		return nil, err
	}
	s, err := js.Stream(ctx, stream)
	if err != nil {
		return nil, fmt.Errorf("read stream %s: %w", stream, err)
	}
	state := s.CachedInfo().State
	if state.Msgs == 0 || from > state.LastSeq {
		return nil, nil
	}
	cons, err := s.OrderedConsumer(ctx, jetstream.OrderedConsumerConfig{
		DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: max(from, state.FirstSeq),
	})
	if err != nil {
		return nil, fmt.Errorf("read stream %s: %w", stream, err)
	}
	it, err := cons.Messages()
	if err != nil {
		return nil, fmt.Errorf("read stream %s: %w", stream, err)
	}
	defer it.Stop()
	stopped := context.AfterFunc(ctx, it.Stop)
	defer stopped()
	var out []Held
	for {
		m, err := it.Next()
		if err != nil {
			return out, fmt.Errorf("read stream %s after %d messages: %w", stream, len(out), errors.Join(err, ctx.Err()))
		}
		meta, err := m.Metadata()
		if err != nil {
			return out, err
		}
		seq := meta.Sequence.Stream
		out = append(out, Held{
			Seq: seq, Attempt: m.Headers().Get(AttemptHeader), Sum: SumOf(m.Subject(), m.Headers(), m.Data()),
		})
		if seq >= state.LastSeq {
			return out, nil
		}
	}
}

// StreamLast returns a stream's message count and last sequence; both zero if
// there is no such stream yet.
func StreamLast(ctx context.Context, nc *nats.Conn, stream string) (msgs, last uint64, err error) {
	js, err := jetstream.New(nc)
	if err != nil {
		return 0, 0, err
	}
	s, err := js.Stream(ctx, stream)
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		return 0, 0, nil
	}
	if err != nil {
		return 0, 0, fmt.Errorf("look at stream %s: %w", stream, err)
	}
	st := s.CachedInfo().State
	return st.Msgs, st.LastSeq, nil
}

// StreamLastAt is like StreamLast, but opens its own connection to url.
func StreamLastAt(ctx context.Context, url, stream string) (msgs, last uint64, err error) {
	err = on(url, func(nc *nats.Conn) error {
		msgs, last, err = StreamLast(ctx, nc, stream)
		return err
	})
	return msgs, last, err
}
