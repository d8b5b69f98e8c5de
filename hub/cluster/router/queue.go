package router

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/broker"
)

// These are the limits on queued messages, and the fixed overheads that count against those limits,
// in bytes.
const (
	streamBudget  = 16 << 20
	accountBudget = 64 << 20
	messageCost   = 256
	goroutineCost = 8 << 10
)

// minAttempt is the least time allowed for one attempt to serve or forward a queue's messages, even
// if the oldest message has already timed out.
const minAttempt = 250 * time.Millisecond

// errNoLeader is the variant of ErrClusterNotAvail for a message that has waited the whole
// leaderTimeout. A pull request is told to retry only after this error, so that its client cannot
// retry in a tight loop.
var errNoLeader = api.ErrClusterNotAvail.With()

// entry is a message that waits in a queue.
type entry struct {
	msg  *broker.Msg
	kind jetstream.Kind
	flow bool // the message is a pull request, acknowledgement or flow-control reply; those stay in order among themselves, but may overtake API requests
	came time.Time
}

func cost(m *broker.Msg) int {
	return messageCost + len(m.Subject) + len(m.Reply) + len(m.Header) + len(m.Data)
}

// due reports whether the message has waited long enough to be forwarded. After freeHops hops, the
// delay doubles with each further hop. That gives the nodes time to agree on the leader before the
// message reaches the hop limit.
func (e *entry) due() bool {
	return e.msg.Hops < freeHops || time.Since(e.came) >= retryPause<<(e.msg.Hops-freeHops)
}

// queueKey identifies a queue by its stream and by the node that the sending clients are connected
// to. Each such node has its own queue, so a slow route back to one node does not delay the clients
// of other nodes.
type queueKey struct{ stream, origin string }

func (a *account) keyOf(t *jetstream.Target, m *broker.Msg) queueKey {
	if t.Kind == jetstream.Held { // it names no client, and must not crowd out acknowledgements
		return queueKey{stream: t.Stream}
	}
	return queueKey{t.Stream, cmp.Or(m.Client.Server, a.r.self)}
}

// queue holds waiting messages. It has its own goroutine, and is removed when it is empty.
type queue struct {
	queueKey
	a *account

	// These fields are guarded by a.mu. The entries include the messages that are being served or
	// forwarded right now.
	entries []entry
	flows   int // the number of queued pulls, acknowledgements and flow-control replies
	bytes   int
}

// waiting reports whether any messages wait in a queue, and whether pulls, acknowledgements or
// flow-control replies (flows) are among them.
func (a *account) waiting(key queueKey) (messages, flows bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	q := a.queues[key]
	return q != nil, q != nil && q.flows > 0
}

// enqueue appends a copy of m to its stream's queue.
func (a *account) enqueue(t *jetstream.Target, m *broker.Msg, flow bool) *api.Error {
	e := entry{m.Clone(), t.Kind, flow, time.Now()}
	a.mu.Lock()
	defer a.mu.Unlock()
	key := a.keyOf(t, m)
	q := a.queues[key]
	if a.bytes >= accountBudget || q != nil && q.bytes >= streamBudget {
		return api.ErrStreamTooManyRequests
	}
	if q == nil {
		q = &queue{a: a, queueKey: queueKey{strings.Clone(key.stream), key.origin}}
		if !a.r.life.Go(q.run) {
			return api.ErrClusterNotAvail
		}
		a.queues[q.queueKey] = q
		a.bytes += goroutineCost
	}
	q.entries = append(q.entries, e)
	q.countLocked(&e, 1)
	return nil
}

func (q *queue) countLocked(e *entry, sign int) {
	q.bytes += sign * cost(e.msg)
	q.a.bytes += sign * cost(e.msg)
	if e.flow {
		q.flows += sign
	}
}

// advance removes the first n entries and returns the others. If there are none, the queue ends.
func (q *queue) advance(n int) []entry {
	q.a.mu.Lock()
	defer q.a.mu.Unlock()
	for i := range n {
		q.countLocked(&q.entries[i], -1)
	}
	q.entries = slices.Delete(q.entries, 0, n)
	if len(q.entries) == 0 {
		delete(q.a.queues, q.queueKey)
		q.a.bytes -= goroutineCost
	}
	return q.entries
}

// promoteFlows moves the pull requests, acknowledgements and flow-control replies to the front of
// the queue and returns them, if this node can serve them. Otherwise they would wait behind API
// requests that need a majority's confirmation. New ones would keep queueing behind them, and the
// queue would never drain.
func (q *queue) promoteFlows() []entry {
	a := q.a
	if leader, _ := a.r.o.Cluster.Leader(a.Name(), q.stream); leader != a.r.self || !a.serves(q.stream) {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if q.flows > 0 && q.flows < len(q.entries) {
		others := slices.DeleteFunc(slices.Clone(q.entries), func(e entry) bool { return e.flow })
		q.entries = append(slices.DeleteFunc(q.entries, func(e entry) bool { return !e.flow }), others...)
	}
	return q.entries[:q.flows]
}

func (q *queue) run() {
	ctx := q.a.r.life.Context()
	for batch := q.advance(0); len(batch) > 0; {
		if flows := q.promoteFlows(); len(flows) > 0 {
			batch = q.advance(q.handBack(flows, offered, func() bool { return q.a.serves(q.stream) }))
			continue
		}
		n, err := q.dispatch(ctx, batch)
		for ; n < len(batch); n++ {
			why := q.verdict(ctx, &batch[n], err)
			if why == nil {
				pause(ctx)
				break
			}
			q.a.refuse(batch[n].msg, why)
		}
		batch = q.advance(n)
	}
}

// verdict returns the error for a message after a failed attempt, or nil if the message should keep
// waiting.
func (q *queue) verdict(ctx context.Context, e *entry, err error) *api.Error {
	var refusal *api.Error
	switch absent := errors.Is(err, api.ErrStreamNotFound); {
	case absent && q.a.r.Home(q.a.Name(), q.stream) == "":
		return api.ErrStreamNotFound
	case !q.a.r.mayCross(q.a.Name(), e.msg) && q.a.r.Home(q.a.Name(), q.stream) != "":
		return api.ErrStreamOffline // the stream is in yet another cluster, and a request may not cross a second gateway
	case errors.Is(err, api.ErrNotEnabledForAccount):
		return api.ErrNotEnabledForAccount
	case ctx.Err() != nil:
		return api.ErrClusterNotAvail
	case time.Since(e.came) < leaderTimeout:
		return nil
	case e.kind == jetstream.Request && !absent && errors.As(err, &refusal):
		return refusal
	}
	return errNoLeader
}

// dispatch makes one attempt to serve or forward a batch of queued messages, and returns how many
// it has handled. It looks up the leader only after the whole batch has arrived, so the answer is
// up to date for every message.
func (q *queue) dispatch(ctx context.Context, batch []entry) (int, error) {
	a, r := q.a, q.a.r
	ctx, cancel := context.WithTimeout(ctx, max(leaderTimeout-time.Since(batch[0].came), minAttempt))
	defer cancel()
	if err := a.awaitEnabled(ctx); err != nil {
		return 0, err
	}
	if err := r.awaitCatalogs(ctx, a.Name(), q.stream); err != nil {
		return 0, err
	}
	if home := r.home(a.Name(), q.stream, batch[0].msg); home != "" {
		return forward(batch, func(e *entry) bool { return a.toCluster(home, e.msg) }), api.ErrStreamOffline
	}
	leader, err := r.o.Cluster.AwaitLeader(ctx, a.Name(), q.stream)
	switch {
	case err != nil && r.stranded(a.Name(), q.stream):
		return 0, api.ErrStreamOffline
	case err != nil:
		return 0, err
	case leader == r.self:
		return q.serve(ctx, batch)
	}
	return forward(batch, func(e *entry) bool { return a.toNode(leader, e.kind, e.msg) }), nil
}

// stranded reports whether a stream is unreplicated and its node is unavailable. Waiting for an
// election would then be useless.
func (r *Router) stranded(account, name string) bool {
	s := r.o.Cluster.State().Stream(account, name)
	leader, _ := r.o.Cluster.Leader(account, name)
	return s != nil && s.Group == 0 && leader == ""
}

// forward sends queued messages in order until it reaches one that has to wait, and returns how
// many it has sent.
func forward(batch []entry, send func(*entry) bool) (n int) {
	for n < len(batch) && batch[n].due() && send(&batch[n]) {
		n++
	}
	return n
}

// serve has a majority confirm once, for the whole batch, that this node leads the stream. Then it
// passes the messages to the engine.
func (q *queue) serve(ctx context.Context, batch []entry) (n int, err error) {
	a := q.a
	s := a.r.leading(a.Name(), q.stream)
	if s == nil {
		if reason, ok := a.r.offline(a.Name())[q.stream]; ok {
			err = api.ErrStreamOfflineReason.With("err", reason)
		}
		return 0, err
	}
	if !confirmed(ctx, confirm(s)) {
		return 0, nil
	}
	return q.handBack(batch, admitted, s.Leading), nil
}

// handBack passes queued messages to the account's handler again, with the flag in the argument
// mark set in their hop count. It stops when the function leading returns false, and returns how
// many messages it has passed. It blocks while the route that the responses take has a backlog.
func (q *queue) handBack(batch []entry, mark uint8, leading func() bool) (n int) {
	pub := q.a.publishers.Get().(*broker.Publisher)
	defer q.a.publishers.Put(pub)
	defer pub.FlushRead()
	for ; n < len(batch) && leading(); n++ {
		batch[n].msg.Hops |= mark
		pub.Direct(batch[n].msg)
		if pub.HeldBack() {
			pub.FlushRead()
			pub.AwaitBacklogs()
		}
	}
	return n
}

// confirm asks a majority whether this node still leads the stream.
func confirm(s *jetstream.Stream) <-chan error {
	done := make(chan error, 1)
	s.Read(func(err error) { done <- err })
	return done
}

// confirmed waits for the result of confirm.
func confirmed(ctx context.Context, result <-chan error) bool {
	select {
	case err := <-result:
		return err == nil
	case <-ctx.Done():
		return len(result) > 0 && <-result == nil
	}
}
