package gateway

import (
	"bytes"
	"context"
	"sync/atomic"
	"time"

	"petiole/hub/internal/peering"
	"petiole/internal/broker"
)

// outbound is a connection that this node has dialled. For the broker it is the other cluster.
type outbound struct {
	link
	remote *remote
	token  string      // the cluster in mapped reply subjects
	ready  atomic.Bool // messages may cross
	warned atomic.Bool // of an overflow
	reply  []byte      // for mapReply; guarded by the outbox

	// Of the reading goroutine.
	subs    peering.Subscriptions
	initial map[peering.Key]int // interest before its end; nil afterwards
	finder  *peering.Finder
}

func newOutbound(g *Gateway, r *remote, c *peering.Conn, h *peering.Hello) *outbound {
	o := &outbound{
		link: newLink(g, c, h), remote: r, token: peering.Token(r.Name),
		initial: map[peering.Key]int{}, finder: peering.NewFinder(g.o.Find),
	}
	// Interest is kept for any account, because a reload may configure it.
	o.subs.Subscribe = func(k peering.Key) (*broker.PeerSubscription, error) {
		return g.o.Broker.Account().Named(k.Account).SubscribeGateway(o, k.Subject, mutateGroup(k.Queue, r.Name))
	}
	return o
}

// serve runs the connection, and returns why it has ended.
func (o *outbound) serve() error {
	if mutant == sendBeforeEnd {
		_ = o.activate() // there is no interest that could be wrong
	}
	o.run(o.onFrame, nil)
	o.g.markGone(o)
	o.subs.Clear()
	if o.g.onGone != nil {
		o.g.onGone(o.hello.Cluster)
	}
	o.calls.Wait()
	o.finder.Wait()
	return context.Cause(o.ctx)
}

func (o *outbound) onFrame(t peering.Type, content []byte) error {
	switch t {
	case peering.TypeInterest:
		k, weight, err := peering.DecodeInterest(content)
		if err != nil {
			return err
		}
		o.finder.Meet(o.ctx, k.Account)
		if o.initial == nil {
			return o.subs.Set(k, weight)
		}
		o.initial[k] = weight
		return nil
	case peering.TypeEnd:
		return o.activate()
	case peering.TypeCatalog:
		var change catalogChange
		if err := peering.DecodeJSON(content, &change); err != nil {
			return err
		}
		o.g.applyCatalog(o.remote, &change)
		return nil
	}
	return o.onCommon(t, content)
}

// activate installs the initial interest. Queue groups go in before any message can cross, or one
// could cross for some of its groups only. Plain subscriptions go in afterwards, because a push
// consumer starts to deliver as soon as it sees one.
func (o *outbound) activate() error {
	if o.initial == nil {
		return nil
	}
	for _, grouped := range [...]bool{true, false} {
		for k, weight := range o.initial {
			if (k.Queue != "") != grouped {
				continue
			}
			if err := o.subs.Set(k, weight); err != nil {
				return err
			}
		}
		o.ready.Store(true)
	}
	o.initial = nil
	o.g.markConnected(o)
	o.g.log.Info("another cluster is connected", "cluster", o.hello.Cluster, "node", o.hello.Name, "addr", o.conn.Remote(), "version", o.hello.Software)
	return nil
}

// mapReply returns the form in which a reply subject crosses. Those below $JS stay as they are,
// because clients parse them.
func (o *outbound) mapReply(reply []byte) []byte {
	if len(reply) == 0 || bytes.HasPrefix(reply, []byte("$JS.")) || broker.CrossedGateway(reply) {
		return reply
	}
	o.reply = append(append(o.reply[:0], o.g.replyPrefix...), reply...)
	return o.reply
}

// queue adds a message unless the backlog is full.
func (o *outbound) queue(header, data []byte, frame func(dst []byte) []byte) bool {
	ok := o.out.Offer(o.g.o.MaxPending, frame)
	o.remote.sent.Count(header, data, ok)
	if !ok && !o.Gone() && !o.warned.Swap(true) {
		o.g.log.Warn("messages for another cluster are dropped because its connection does not keep up; publish less or use a stream", "cluster", o.hello.Cluster)
	}
	return ok
}

// Forward implements [broker.Peer]. Publishers never wait for a gateway.
func (o *outbound) Forward(m *broker.Forwarded) (behind bool) {
	o.queue(m.Header, m.Data, func(dst []byte) []byte {
		mapped := *m
		mapped.Reply = o.mapReply(m.Reply)
		return peering.AppendMessage(dst, peering.TypeMessage, &mapped)
	})
	return false
}

// Gone implements [broker.Peer].
func (o *outbound) Gone() bool { return !o.ready.Load() || o.ctx.Err() != nil }

// Behind implements [broker.Peer]. Consumers pace their deliveries by it.
func (o *outbound) Behind() bool { return o.out.Pending() > o.g.o.MaxPending/4 }

// Await implements [broker.Peer].
func (o *outbound) Await(patience time.Duration) { o.out.Await(o.g.o.MaxPending/8, patience) }

// RTT implements [broker.Gateway].
func (o *outbound) RTT() time.Duration { return o.conn.MinRTT() }
