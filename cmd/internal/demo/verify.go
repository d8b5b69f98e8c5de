package demo

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// ErrMismatch reports that a stream at an edge or a hub differs from what was published.
var ErrMismatch = errors.New("edge and hub do not hold the same messages")

// table prints how the streams of edges and hubs compare with the published messages, one row for
// each stream of each process.
type table struct {
	out     io.Writer
	verdict error
}

const rowFormat = "  %-31s %9v %8v %11v %13v %16v\n"

func newTable(out io.Writer) *table {
	fmt.Fprintf(out, "\n"+rowFormat, "stream", "messages", "missing", "duplicated", "out of order", "different bytes")
	return &table{out: out}
}

// check reads a stream and adds its row.
func (t *table) check(ctx context.Context, holder string, nc *nats.Conn, stream string, sent []*nats.Msg) error {
	got, err := read(ctx, nc, stream)
	if err != nil {
		return fmt.Errorf("read %s at %s: %w", stream, holder, err)
	}
	t.add(holder, stream, sent, got)
	return nil
}

func (t *table) add(holder, stream string, sent, got []*nats.Msg) {
	v := judge(sent, got)
	if !v.good(len(sent)) {
		t.verdict = ErrMismatch
	}
	fmt.Fprintf(t.out, rowFormat, holder+" "+stream, v.messages, v.missing, v.duplicated, v.disordered, v.different)
}

// end returns ErrMismatch if a row shows a difference.
func (t *table) end() error {
	fmt.Fprintln(t.out)
	return t.verdict
}

// read returns all messages of a stream, in its order.
func read(ctx context.Context, nc *nats.Conn, stream string) ([]*nats.Msg, error) {
	js, err := jetstream.New(nc)
	if err != nil {
		return nil, err
	}
	s, err := js.Stream(ctx, stream)
	if err != nil {
		return nil, err
	}
	info, err := s.Info(ctx)
	if err != nil {
		return nil, err
	}
	count := info.State.Msgs
	if count == 0 {
		return nil, nil
	}
	cons, err := s.OrderedConsumer(ctx, jetstream.OrderedConsumerConfig{})
	if err != nil {
		return nil, err
	}
	it, err := cons.Messages(jetstream.PullMaxMessages(1000))
	if err != nil {
		return nil, err
	}
	defer it.Stop()
	stop := context.AfterFunc(ctx, it.Stop)
	defer stop()
	out := make([]*nats.Msg, 0, count)
	for uint64(len(out)) < count {
		m, err := it.Next()
		if err != nil {
			return nil, fmt.Errorf("after %d of %d messages: %w", len(out), count, err)
		}
		out = append(out, &nats.Msg{Subject: m.Subject(), Header: m.Headers(), Data: m.Data()})
	}
	return out, nil
}

// verdict counts the messages that were read from a stream, and how they differ from the published
// ones.
type verdict struct {
	messages, missing, duplicated, disordered, different int
}

func (v verdict) good(want int) bool {
	return v == verdict{messages: want}
}

// originHeaders begins the names of the headers that the hub adds to each message.
const originHeaders = "Petiole-"

// judge compares the received messages with the sent ones. The n-th sent message has the number n
// in its header. A message without a valid number counts as different.
func judge(sent, got []*nats.Msg) verdict {
	v := verdict{messages: len(got)}
	seen := make([]bool, len(sent))
	last := 0
	for _, m := range got {
		n, err := strconv.Atoi(m.Header.Get(numberHeader))
		if err != nil || n < 1 || n > len(sent) {
			v.different++
			continue
		}
		switch {
		case seen[n-1]:
			v.duplicated++
		case n < last:
			v.disordered++
		}
		seen[n-1] = true
		last = max(last, n)
		want, header := sent[n-1], maps.Clone(m.Header)
		maps.DeleteFunc(header, func(name string, _ []string) bool { return strings.HasPrefix(name, originHeaders) })
		if m.Subject != want.Subject || !bytes.Equal(m.Data, want.Data) || !maps.EqualFunc(header, want.Header, slices.Equal[[]string]) {
			v.different++
		}
	}
	for _, ok := range seen {
		if !ok {
			v.missing++
		}
	}
	return v
}
