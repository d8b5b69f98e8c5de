package origin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/consumer"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
)

const (
	// Flow control lets an origin send 2 MiB ahead of what is confirmed at first, and up to 32 MiB
	// later. To bound memory, once all feeds together have queued maxQueued bytes, a session that
	// has queued more than ownQueue bytes stops taking messages. The consumer that replaces it
	// starts at 2 MiB again.
	maxQueued = 64 << 20
	ownQueue  = 4 << 20
	// maxStalls is how often an origin may repeat a flow control request that was already answered,
	// before that is reported as an error.
	maxStalls = 3
)

var (
	errGap      = errors.New("deliveries of the origin were lost on the way: if that lasts, check that max_payload is the same at both ends")
	errOverflow = errors.New("the origin sends faster than this server stores")
)

// session receives the deliveries of one consumer and queues them in batches. After the first
// failure it accepts no more deliveries, so the queue never has a gap.
type session struct {
	*client
	info    *consumerInfo
	sub     *broker.Subscription
	total   *atomic.Int64    // the bytes queued by all feeds together; points to Consumers.queued
	arrived lifecycle.Signal // signals that the queue is no longer empty, or that err is set

	// Only the goroutine that calls the feed's methods uses these fields.
	answered string // the flow control subject that was answered last
	stalls   int    // how often the origin has repeated that flow control request
	oldest   uint64 // see Batch.Oldest

	mu      sync.Mutex // guards the fields below; receive may take it while the origin stream's lock is held
	queue   []*batch
	queued  int // bytes in the queue and in the batch that awaits its confirmation
	at      command.CopyPosition
	last    consumer.AckRef // the last delivery
	removed uint64          // see Batch.Removed
	worked  bool            // set once a new message or a heartbeat has arrived without a gap, which shows that the consumer works
	err     error
}

// newSession subscribes to a consumer's deliveries, which continue from the position at. If greet
// is set, the session yields an empty first batch without waiting for a delivery or a heartbeat.
func newSession(c *client, total *atomic.Int64, info *consumerInfo, at command.CopyPosition, greet bool) (s *session, err error) {
	s = &session{client: c, info: info, total: total, at: at, arrived: lifecycle.NewSignal()}
	if info.Delivered.Consumer == 0 {
		s.oldest = info.Delivered.Stream + 1
	}
	s.last.Pending = info.NumPending
	if greet {
		s.tail()
	}
	if s.sub, err = c.req.Account.Handle(info.subject, s.receive); err != nil {
		return nil, err
	}
	return s, nil
}

// receive is the handler of the deliver subject. It never blocks.
func (s *session) receive(m *broker.Msg) {
	_, _, ref, delivery := consumer.ParseAck(unsafe.String(unsafe.SliceData(m.Reply), len(m.Reply)))
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.err != nil:
		return
	case delivery:
		s.err = s.deliver(m, ref)
	default:
		s.err = s.control(m)
	}
	if s.err != nil {
		s.arrived.Wake()
	}
}

func (s *session) deliver(m *broker.Msg, ref consumer.AckRef) error {
	switch {
	case ref.ConsumerSeq != s.last.ConsumerSeq+1:
		return errGap
	case s.queued > ownQueue && s.total.Load() > maxQueued:
		return errOverflow
	}
	mark := command.CopyPoint{Seq: ref.Seq, Time: ref.Time}
	if ref.Seq <= s.at.Through { // a durable consumer redelivers messages that were stored here but not acknowledged
		if err := s.info.checkRepeat(mark, &s.at); err != nil {
			return err
		}
		s.last = ref
		s.tail()
		return nil
	}
	s.last, s.worked = ref, true
	s.at = command.CopyPosition{Origin: s.info.identity, Through: ref.Seq, Newest: mark, Selection: s.info.selection}
	size := s.tail().add(m, ref)
	s.queued += size
	s.total.Add(int64(size))
	return nil
}

// control handles a heartbeat or a flow control request, and ignores anything else.
func (s *session) control(m *broker.Msg) error {
	if code, _ := wire.HeaderStatus(m.Header); code != 100 {
		return nil
	}
	if value, ok := wire.HeaderValue(m.Header, api.HeaderRemoved); ok {
		n, _ := strconv.ParseUint(string(value), 10, 63) // a malformed value counts nothing
		s.removed += n
	}
	flow := m.Reply
	if len(flow) == 0 {
		sent, _ := wire.HeaderValue(m.Header, api.HeaderLastConsumer)
		if string(sent) != strconv.FormatUint(s.last.ConsumerSeq, 10) {
			return errGap
		}
		flow, _ = wire.HeaderValue(m.Header, "Nats-Consumer-Stalled")
		if len(flow) == 0 && s.info.Config.AckPolicy == api.AckNone && s.info.Config.PauseUntil == nil {
			s.last.Pending = 0 // the consumer is idle, so any messages that were pending have been removed from the origin
		}
		s.worked = true
	}
	b := s.tail()
	_, b.paused = wire.HeaderValue(m.Header, api.HeaderPaused)
	if isFlowControl(flow) {
		b.flow = string(flow)
	}
	return nil
}

// tail returns the queued batch to which the next delivery is to be added, and starts a new one if
// necessary. It sets that batch's end to the session's current position. The caller holds mu.
func (s *session) tail() *batch {
	if n := len(s.queue); n == 0 || s.queue[n-1].full() {
		s.queue = append(s.queue, batches.Get().(*batch))
		s.arrived.Wake()
	}
	b := s.queue[len(s.queue)-1]
	b.To, b.last = s.at, s.last
	return b
}

// take removes the first batch from the queue. If there is none, it returns the session's error.
func (s *session) take() (*batch, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.queue) == 0 {
		return nil, s.err
	}
	b := s.queue[0]
	s.queue = slices.Delete(s.queue, 0, 1)
	b.Pending, b.Repeatable = s.last.Pending, s.info.Config.AckPolicy == api.AckNone
	b.Oldest, b.Gaps, b.Extent = s.oldest, s.info.gaps, s.info.extent
	if s.domain {
		b.Heartbeat = s.info.Config.Heartbeat
	}
	for _, later := range s.queue {
		b.Pending += uint64(len(later.Msgs))
	}
	return b, nil
}

// next waits for a batch. It returns none for a repeated flow control request or a paused
// consumer's heartbeat, because any batch would clear the error that STREAM.INFO shows.
func (s *session) next(ctx context.Context) (*batch, error) {
	for {
		b, err := s.take()
		switch {
		case err != nil:
			return nil, err
		case b == nil:
			if err := s.wait(ctx); err != nil {
				return nil, err
			}
		case len(b.Msgs) == 0 && b.flow != "" && b.flow == s.answered:
			s.stalls++
			if s.stalls >= maxStalls {
				s.req.Report(api.ErrSourceConsumerFlowControlStalled)
			}
			s.confirm(b)
		case len(b.Msgs) == 0 && b.paused:
			s.req.Report(fmt.Errorf("the origin's consumer %s is paused: run `nats consumer resume` there", s.info.Name))
			s.confirm(b)
		default:
			s.mu.Lock()
			b.Removed, s.removed = s.removed, 0
			s.mu.Unlock()
			return b, nil
		}
	}
}

// patience returns how long the consumer may be silent. A heartbeat may be late by heartbeatDelay.
// An external origin, whose connection may be slow, gets 3.5 heartbeat intervals.
//
// Heartbeats from another domain are rare. So a consumer there that has sent nothing yet gets only
// the client's grace, counted from when its first delivery or heartbeat is due.
func (s *session) patience() time.Duration {
	interval := min(max(s.info.Config.Heartbeat, heartbeat), domainHeartbeat)
	if s.req.Source.External == nil {
		return interval + heartbeatDelay
	}
	limit := max(interval, externalHeartbeat) * 7 / 2
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case !s.domain || s.worked || s.last.ConsumerSeq > 0:
		return limit
	case s.info.NumPending > 0 && !s.info.Paused:
		return min(limit, s.grace)
	}
	return min(limit, interval+s.grace)
}

// wait waits until something arrives from the consumer. It returns an error if the consumer is
// silent for too long.
func (s *session) wait(ctx context.Context) error {
	timer := time.NewTimer(s.patience())
	defer timer.Stop()
	askEvery, timeout := domainHeartbeat, s.timeout
	if s.viaLeaf {
		askEvery, timeout = leafHeartbeat, leafTimeout
	}
	for began := time.Now(); ; timer.Reset(askEvery) {
		select {
		case <-s.arrived:
			return nil
		case <-timer.C:
		case <-s.rerouted:
			return errRerouted
		case <-ctx.Done():
			return ctx.Err()
		}
		switch underWay, err := s.underWay(ctx, timeout); {
		case errors.Is(err, errRerouted):
			return err
		case len(s.arrived) > 0:
		case s.viaLeaf && errors.Is(err, errNoResponse) && time.Since(began) < maxGrace:
			// A leaf node has one connection, so the response may be behind a large message.
			if time.Since(began) >= domainHeartbeat {
				s.req.Report(err)
			}
		case !underWay:
			return fmt.Errorf("the origin's consumer sends nothing: check that messages on %s reach this account", s.info.subject)
		case time.Since(began) >= maxGrace:
			s.req.Report(fmt.Errorf("the origin has sent a message that has not arrived: the line is slow, or messages on %s do not reach this account", s.info.subject))
		}
	}
}

// underWay asks an origin in another domain whether a delivery is on its way. A large message takes
// minutes on a slow line, and a new consumer would send it again. If it was lost instead, the next
// heartbeat shows the gap.
func (s *session) underWay(ctx context.Context, timeout time.Duration) (bool, error) {
	if !s.domain {
		return false, nil
	}
	s.mu.Lock()
	received := s.last.ConsumerSeq
	s.mu.Unlock()
	var res api.ConsumerInfoResponse
	_, err := s.request(ctx, timeout, "CONSUMER.INFO."+s.req.Source.Name+"."+s.info.Name, nil, nil, &res)
	return err == nil && res.ConsumerInfo != nil && res.Config != nil && res.Config.DeliverSubject == s.info.Config.DeliverSubject &&
		res.PushBound && res.Delivered.Consumer > received, err
}

// confirm is called when a batch has been stored. It answers the batch's flow control request, and
// frees the batch.
func (s *session) confirm(b *batch) {
	s.answer(b)
	s.mu.Lock()
	s.queued -= b.size
	s.mu.Unlock()
	s.total.Add(-int64(b.size))
	b.recycle()
}

// answer responds to a batch's flow control request, if it has one. For a durable consumer, the
// response acknowledges all deliveries up to the batch's end, so the origin may then remove them.
func (s *session) answer(b *batch) {
	if b.flow == "" {
		return
	}
	if b.flow != s.answered {
		s.answered, s.stalls = b.flow, 0
	}
	s.req.Account.Request(s.self, b.flow, "", wire.AppendHeader(nil,
		api.HeaderLastConsumer, strconv.FormatUint(b.last.ConsumerSeq, 10),
		api.HeaderLastStream, strconv.FormatUint(b.last.Seq, 10)), nil)
}

// close ends the session, and reports whether its consumer ever sent a message or a heartbeat in
// order.
func (s *session) close() (worked bool) {
	s.sub.Close()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.total.Add(-int64(s.queued))
	s.queue, s.queued, s.err = nil, 0, context.Canceled
	return s.worked
}
