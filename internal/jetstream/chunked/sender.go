// Package chunked carries a stream's backup between the server and a client, in chunks and with
// nats-server's flow control. It does not know what the bytes mean. Its handlers never block, so a
// slow client holds up only its own transfer.
package chunked

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
	"unicode"

	"petiole/internal/base/retry"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
)

const (
	// Patience is how long a transfer waits for the client's next chunk or acknowledgement.
	Patience = 5 * time.Second
	// A client may subscribe only after it has the response to its request. The sender looks for the
	// subscription every interestPoll, for at most interestWait. Meanwhile a wildcard does not count:
	// the one for the client's responses may match too, and the client would drop the chunks.
	interestWait = 2 * time.Second
	interestPoll = 2 * time.Millisecond
)

// A link may drop messages, and may be slow. So a client beyond one must acknowledge each chunk, in
// order, before it is told that the backup is whole.
const (
	linkChunk    = 16 << 10    // crosses at any max_payload, and within seconds on a slow line
	linkPatience = time.Minute // replaces Patience while the client subscribes
)

var (
	errNoInterest = errors.New("no interest")
	errNoFlow     = errors.New("no flow response")
	errLost       = errors.New("the link has lost a part of the backup; repeat it")
)

func newID() string { return rand.Text()[:22] }

// Sender is an [io.Writer] that publishes a backup.
type Sender struct {
	ctx     context.Context
	acc     *broker.Account
	pub     *broker.Publisher
	sub     *broker.Subscription
	unwatch func()
	to      string
	prefix  string // of the acknowledgements' subjects
	window  int64  // the most chunks that may be unacknowledged
	linked  bool   // the client is beyond a link

	chunk []byte // the next chunk; its capacity is the chunk size
	sent  int64
	acked atomic.Int64 // the highest index that the client has acknowledged
	lost  atomic.Bool  // the client beyond a link has missed a chunk
	ack   chan struct{}
}

// NewSender prepares to send a stream's backup to the subject to. Sizes are in bytes. The caller
// must call Close.
func NewSender(ctx context.Context, acc *broker.Account, stream, to string, chunk, window int) (_ *Sender, err error) {
	linked := guard.MadeByLink(to)
	if linked {
		chunk = min(chunk, linkChunk)
	}
	s := &Sender{
		linked: linked, ctx: ctx, acc: acc, pub: acc.NewPublisher(), to: to, prefix: "$JS.SNAPSHOT.ACK." + stream + "." + newID(),
		window: int64(window / chunk), chunk: make([]byte, 0, chunk), ack: make(chan struct{}, 1),
	}
	if s.sub, err = acc.Handle(s.prefix+".>", broker.Requests(s.onAck)); err == nil {
		s.unwatch = acc.WatchListeners(to, "", func(bool) {}) // makes a link report the subscription of a client beyond it
	}
	return s, err
}

// onAck takes an acknowledgement for all chunks up to its own, so one that is lost does no harm. Beyond a
// link, the chunk itself may be lost.
func (s *Sender) onAck(m *broker.Msg) {
	index, _ := strconv.ParseInt(string(m.Subject[bytes.LastIndexByte(m.Subject, '.')+1:]), 10, 64)
	for old := s.acked.Load(); index > old; old = s.acked.Load() {
		if s.linked && index > old+1 {
			s.lost.Store(true)
		}
		if s.acked.CompareAndSwap(old, index) {
			select {
			case s.ack <- struct{}{}:
			default:
			}
		}
	}
}

// Write sends each chunk that p completes. It waits while the window is full.
func (s *Sender) Write(p []byte) (n int, _ error) {
	for n < len(p) {
		k := min(len(p)-n, cap(s.chunk)-len(s.chunk))
		s.chunk, n = append(s.chunk, p[n:n+k]...), n+k
		if len(s.chunk) < cap(s.chunk) {
			break
		}
		if err := s.send(s.reply()); err != nil {
			return n, err
		}
	}
	return n, nil
}

// reply returns the subject on which the client acknowledges the next chunk.
func (s *Sender) reply() string { return fmt.Sprintf("%s.%d.%d", s.prefix, len(s.chunk), s.sent+1) }

func (s *Sender) send(reply string) error {
	if err := s.awaitClient(); err != nil {
		return err
	}
	s.pub.Publish(s.to, reply, nil, s.chunk)
	s.pub.Flush()
	s.sent, s.chunk = s.sent+1, s.chunk[:0]
	return nil
}

// awaitClient waits until the client can take another chunk.
func (s *Sender) awaitClient() error {
	for waited := time.Duration(0); s.sent == 0 && waited < interestWait && !s.acc.Listens(s.to, ""); waited += interestPoll {
		if !retry.Sleep(s.ctx, interestPoll) {
			return context.Cause(s.ctx)
		}
	}
	if !s.acc.HasInterest(s.to) {
		return errNoInterest
	}
	return s.patiently(func(ctx context.Context) error {
		if err := s.awaitAcks(ctx, s.window-1); err != nil {
			return err
		}
		if !s.pub.Await([]byte(s.to), ctx.Done()) && ctx.Err() == nil {
			return errNoInterest
		}
		return context.Cause(ctx)
	})
}

// patiently calls wait with a context that ends after Patience. Beyond a link it calls wait again,
// while acknowledgements come or linkPatience lasts.
func (s *Sender) patiently(wait func(context.Context) error) error {
	for silent := Patience; ; silent += Patience {
		acked := s.acked.Load()
		ctx, cancel := context.WithTimeoutCause(s.ctx, Patience, errNoFlow)
		err := wait(ctx)
		cancel()
		switch {
		case !s.linked || !errors.Is(err, errNoFlow):
			return err
		case s.acked.Load() > acked:
			silent = 0
		case silent >= linkPatience || !s.acc.Listens(s.to, ""):
			return err
		}
	}
}

// awaitAcks waits until at most n chunks are unacknowledged.
func (s *Sender) awaitAcks(ctx context.Context, n int64) error {
	for {
		acked := s.acked.Load() // before lost, which onAck sets first
		if s.lost.Load() {
			return errLost
		}
		if s.sent-acked <= n {
			return nil
		}
		select {
		case <-s.ack:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// finish sends the last chunk.
func (s *Sender) finish() error {
	reply := ""
	if s.linked {
		reply = s.reply()
	}
	if len(s.chunk) > 0 {
		if err := s.send(reply); err != nil {
			return err
		}
	}
	if !s.linked {
		return nil
	}
	return s.patiently(func(ctx context.Context) error { return s.awaitAcks(ctx, 0) })
}

// Close ends the transfer. If err is nil, it sends the last chunk, and otherwise it tells the client
// that the backup is incomplete. It returns the outcome of the whole transfer.
func (s *Sender) Close(err error) error {
	defer s.sub.Close()
	defer s.unwatch()
	if err == nil {
		err = s.finish()
	}
	var status []byte
	switch {
	case err == nil:
		status = []byte("NATS/1.0 204\r\n\r\n")
	case errors.Is(err, errNoInterest):
		status = wire.AppendStatus(nil, 408, "No Interest")
	case errors.Is(err, errNoFlow):
		status = wire.AppendStatus(nil, 408, "No Flow Response")
	default:
		status = wire.AppendStatus(nil, 500, strings.Join(strings.FieldsFunc(err.Error(), unicode.IsControl), " "))
	}
	s.pub.Publish(s.to, "", status, nil)
	s.pub.Flush()
	return err
}
