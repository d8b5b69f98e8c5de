package demo

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/base/samples"
)

// exports lists the streams that a demonstration publishes to and exports to the hub.
var exports = []struct{ stream, subjects, to string }{
	{"READINGS", "plant.>", "PLANT_READINGS"},
	{"SALES", "till.>", "PLANT_SALES"},
}

// numberHeader numbers each stream's messages from 1, so that the comparison can tell a missing
// message from one that is out of order.
const numberHeader = "Demo-Number"

// maxUnacked is the maximum number of publishes that may be waiting for their acknowledgement.
const maxUnacked = 512

// publisher publishes the samples in order and remembers what the edge has
// acknowledged. It is used by one goroutine at a time.
type publisher struct {
	js   []jetstream.JetStream // for each stream, a client of the edge that has it
	msgs []outgoing
	next int
	// sent holds the published messages of each stream, in order.
	sent [][]*nats.Msg
}

// outgoing is one message to publish.
type outgoing struct {
	stream int // index into exports
	msg    *nats.Msg
}

// newPublisher prepares the messages: the samples, repeated passes times.
func newPublisher(passes int) *publisher {
	readings, sales := samples.Readings(), samples.Sales()
	p := &publisher{js: make([]jetstream.JetStream, len(exports)), sent: make([][]*nats.Msg, len(exports))}
	for pass := range passes {
		// Interleave the samples, two sensor readings and then one sales receipt, while there are
		// some of both kinds left.
		for i, k := 0, 0; i < len(readings) || k < len(sales); {
			for range 2 {
				if i < len(readings) {
					p.add(0, pass, readings[i])
					i++
				}
			}
			if k < len(sales) {
				p.add(1, pass, sales[k])
				k++
			}
		}
	}
	return p
}

// attach makes the publisher send the messages of one stream to the edge that nc is connected to.
// It creates the stream at that edge if it is missing.
func (p *publisher) attach(ctx context.Context, stream int, nc *nats.Conn) (err error) {
	if p.js[stream], err = jetstream.New(nc, jetstream.WithPublishAsyncMaxPending(maxUnacked)); err != nil {
		return err
	}
	e := exports[stream]
	if _, err := p.js[stream].Stream(ctx, e.stream); !errors.Is(err, jetstream.ErrStreamNotFound) {
		return err
	}
	if _, err := p.js[stream].CreateStream(ctx, jetstream.StreamConfig{Name: e.stream, Subjects: []string{e.subjects}}); err != nil {
		return fmt.Errorf("create stream %s: %w", e.stream, err)
	}
	return nil
}

// add appends one sample to what will be published.
func (p *publisher) add(stream, pass int, r samples.Record) {
	h := nats.Header(maps.Clone(r.Header))
	if h == nil {
		h = nats.Header{}
	}
	if id := h.Get(nats.MsgIdHdr); id != "" && pass > 0 {
		// Give the messages new IDs in each repetition of the samples. Otherwise the stream would
		// drop the repeated ones as duplicates.
		h[nats.MsgIdHdr] = []string{id + "/" + strconv.Itoa(pass)}
	}
	h.Set(numberHeader, strconv.Itoa(len(p.sent[stream])+1))
	msg := &nats.Msg{Subject: r.Subject, Header: h, Data: r.Data}
	p.msgs = append(p.msgs, outgoing{stream, msg})
	p.sent[stream] = append(p.sent[stream], msg)
}

// total returns the number of messages to publish.
func (p *publisher) total() int { return len(p.msgs) }

// acked returns the number of messages that the edge has acknowledged.
func (p *publisher) acked() int { return p.next }

// until publishes up to the n-th message and returns when the edge has
// acknowledged each of them.
func (p *publisher) until(ctx context.Context, n int) error {
	futures := make([]jetstream.PubAckFuture, 0, n-p.next)
	for _, m := range p.msgs[p.next:n] {
		// Pass a copy of the message, because the client library modifies its reply subject and
		// headers. PublishMsgAsync blocks while too many acknowledgements are outstanding.
		f, err := p.js[m.stream].PublishMsgAsync(&nats.Msg{Subject: m.msg.Subject, Header: maps.Clone(m.msg.Header), Data: m.msg.Data},
			jetstream.WithStallWait(patience))
		if err != nil {
			return fmt.Errorf("publish to %s: %w", m.msg.Subject, err)
		}
		futures = append(futures, f)
	}
	for i, f := range futures {
		m := p.msgs[p.next+i]
		select {
		case ack := <-f.Ok():
			if ack.Stream != exports[m.stream].stream || ack.Duplicate {
				return fmt.Errorf("publish to %s: acknowledged by %s, duplicate %v", m.msg.Subject, ack.Stream, ack.Duplicate)
			}
		case err := <-f.Err():
			return fmt.Errorf("publish to %s: %w", m.msg.Subject, err)
		case <-ctx.Done():
			return fmt.Errorf("publish to %s: not acknowledged: %w", m.msg.Subject, context.Cause(ctx))
		}
	}
	p.next = n
	return nil
}
