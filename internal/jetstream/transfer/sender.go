// Package transfer carries a stream's backup between the server and a client, in chunks and with
// nats-server's flow control. It does not know what the bytes mean. Its handlers never block, so a
// slow client holds up only its own transfer.
package transfer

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

	"petiole/internal/broker"
	"petiole/internal/wire"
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

var (
	errNoInterest = errors.New("no interest")
	errNoFlow     = errors.New("no flow response")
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

	chunk []byte // the next chunk; its capacity is the chunk size
	sent  int64
	acked atomic.Int64 // the highest index that the client has acknowledged
	ack   chan struct{}
}

// NewSender prepares to send a stream's backup to the subject to. Sizes are in bytes. The caller
// must call Close.
func NewSender(ctx context.Context, acc *broker.Account, stream, to string, chunk, window int) (_ *Sender, err error) {
	s := &Sender{
		ctx: ctx, acc: acc, pub: acc.NewPublisher(), to: to, prefix: "$JS.SNAPSHOT.ACK." + stream + "." + newID(),
		window: int64(window / chunk), chunk: make([]byte, 0, chunk), ack: make(chan struct{}, 1),
	}
	if s.sub, err = acc.Handle(s.prefix+".>", broker.Requests(s.onAck)); err == nil {
		s.unwatch = acc.WatchListeners(to, "", func(bool) {}) // makes a link report the subscription of a client beyond it
	}
	return s, err
}

// onAck takes an acknowledgement for all chunks up to its own, so one that is lost does no harm.
func (s *Sender) onAck(m *broker.Msg) {
	index, _ := strconv.ParseInt(string(m.Subject[bytes.LastIndexByte(m.Subject, '.')+1:]), 10, 64)
	for old := s.acked.Load(); index > old; old = s.acked.Load() {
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
		if s.chunk, n = append(s.chunk, p[n:n+k]...), n+k; len(s.chunk) < cap(s.chunk) {
			break
		}
		if err := s.send(fmt.Sprintf("%s.%d.%d", s.prefix, len(s.chunk), s.sent+1)); err != nil {
			return n, err
		}
	}
	return n, nil
}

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
	ctx, cancel := context.WithTimeoutCause(s.ctx, Patience, errNoFlow)
	defer cancel()
	for waited := time.Duration(0); s.sent == 0 && waited < interestWait && !s.acc.Listens(s.to, ""); waited += interestPoll {
		select {
		case <-time.After(interestPoll):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	if !s.acc.HasInterest(s.to) {
		return errNoInterest
	}
	for s.sent-s.acked.Load() >= s.window && ctx.Err() == nil {
		select {
		case <-s.ack:
		case <-ctx.Done():
		}
	}
	if !s.pub.Await([]byte(s.to), ctx.Done()) && ctx.Err() == nil {
		return errNoInterest
	}
	return context.Cause(ctx)
}

// Close ends the transfer. If err is nil, it sends the last chunk, and otherwise it tells the client
// that the backup is incomplete. It returns the outcome of the whole transfer.
func (s *Sender) Close(err error) error {
	defer s.sub.Close()
	defer s.unwatch()
	if err == nil && len(s.chunk) > 0 {
		err = s.send("")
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
