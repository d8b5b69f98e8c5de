package gateway

import (
	"bytes"
	"context"
	"strings"
	"sync/atomic"
	"time"

	"petiole/hub/cluster/peering"
	"petiole/internal/nats/broker"
)

// outbound is a connection that this node has dialled. To the broker it represents the other
// cluster.
type outbound struct {
	link
	*peering.Sender
	remote *remote
	target peering.Target // how the node was dialled
	token  string         // the subject token that stands for the other cluster in reply subjects that cross a gateway
	ready  atomic.Bool    // the other cluster's initial list of subscriptions is installed, so messages may be sent to that cluster
	reply  []byte         // buffer for mapReply; guarded by the outbox's lock

	confirmations peering.Confirmations

	// Only the goroutine that reads the connection uses these fields.
	subs    peering.Subscriptions
	initial map[peering.Key]int // collects the other cluster's initial subscriptions until all have arrived; nil afterwards
	finder  *peering.Finder
}

func newOutbound(g *Gateway, r *remote, to peering.Target, c *peering.Conn, h *peering.Hello) *outbound {
	o := &outbound{
		link: newLink(g, c, h), remote: r, target: to, token: peering.Token(r.Name),
		initial: map[peering.Key]int{}, finder: peering.NewFinder(g.o.Find),
	}
	o.Sender = peering.NewSender(o.ctx, peering.SenderOptions{
		Out: o.out, Traffic: &r.sent, Dropped: &r.dropped, MaxPending: g.o.MaxPending, Beat: g.o.Timing.Beat,
		Deadline: g.o.Broker.WriteDeadline, Dropping: o.dropping,
	})
	// Accept subscriptions even for an unknown account, because a reload may add that account.
	o.subs.Subscribe = func(k peering.Key) (*broker.PeerSubscription, error) {
		return g.o.Broker.Account().Named(k.Account).SubscribeGateway(o, k.Subject, k.Queue, k.Term, k.Access)
	}
	variants := map[peering.Key]int{} // a capture stands for all keys that differ only in their access
	o.subs.Changed = func(k peering.Key, delta int) {
		if !broker.IsQueueInterest(k.Term) {
			return
		}
		k.Access = ""
		variants[k] += delta
		r.captures.set(queueFilter(k.Account, k.Subject, k.Queue), variants[k] > 0)
		if variants[k] == 0 {
			delete(variants, k)
		}
	}
	return o
}

// serve runs the connection, and returns the reason why it ended.
func (o *outbound) serve() error {
	o.run(peering.Session{Frame: o.onFrame, Silent: o.onSilence, Heard: func() { o.SetSilent(false) }})
	o.g.markGone(o)
	o.confirmations.Abandon(o.hello.Name)
	o.discarded("unsent", o.Discard())
	o.subs.Clear()
	if o.g.onGone != nil {
		o.g.onGone(o.hello.Cluster)
	}
	o.calls.Wait()
	o.finder.Wait()
	return context.Cause(o.ctx)
}

func (o *outbound) onSilence() time.Duration {
	o.SetSilent(true)
	return o.grace()
}

func (o *outbound) onFrame(t peering.Type, content []byte) error {
	switch t {
	case peering.TypeInterest:
		k, weight, err := peering.DecodeInterest(content)
		if err != nil {
			return err
		}
		o.finder.Lookup(o.ctx, k.Account)
		if o.initial == nil {
			return o.subs.Set(k, weight)
		}
		o.initial[k] = weight
		return nil
	case peering.TypePause, peering.TypeSlowReader, peering.TypeProgress:
		return o.Frame(t, content)
	case peering.TypeConfirmation:
		return o.confirmations.Frame(content)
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

// activate installs the other cluster's initial subscriptions. Queue groups are installed before
// any message can cross the gateway, or else a message could reach only some of its queue groups.
// Plain subscriptions are installed afterwards, because a push consumer starts to deliver as soon
// as it sees one.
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
	o.g.wg.Go(func() { o.remote.captures.confirm(o) })
	o.g.log.Info("another cluster is connected", "cluster", o.hello.Cluster, "node", o.hello.Name, "addr", o.conn.Remote(), "version", o.hello.Software)
	return nil
}

// mapReply returns the form in which a reply subject crosses the gateway. Subjects under $JS stay
// unchanged, because clients parse them.
func (o *outbound) mapReply(reply []byte) []byte {
	if len(reply) == 0 || bytes.HasPrefix(reply, []byte("$JS.")) || broker.CrossedGateway(reply) {
		return reply
	}
	o.reply = append(append(o.reply[:0], o.g.replyPrefix...), reply...)
	return o.reply
}

// dropping logs the first dropped message.
func (o *outbound) dropping(account, stream string) {
	if stream == "" {
		o.g.log.Warn("messages for another cluster are dropped because it does not take them; check its load and the network", "cluster", o.hello.Cluster)
	} else {
		o.g.log.Warn("messages for another cluster are dropped because their stream does not take them; check its disk and replicas",
			"cluster", o.hello.Cluster, "account", account, "stream_or_subject", strings.TrimSpace(stream))
	}
}

// Forward implements [broker.Peer].
func (o *outbound) Forward(m *broker.Forwarded) (crowded bool) {
	o.Queue(m.Header, m.Data, m.Expendable, func(dst []byte) []byte {
		mapped := *m
		mapped.Reply = o.mapReply(m.Reply)
		return peering.AppendMessage(dst, peering.TypeMessage, &mapped)
	})
	return o.Crowded()
}

// Server implements [broker.NotePeer].
func (o *outbound) Server() string { return o.hello.Name }

// Gone implements [broker.Peer].
func (o *outbound) Gone() bool { return !o.ready.Load() || o.ctx.Err() != nil }

// RTT implements [broker.Gateway].
func (o *outbound) RTT() time.Duration { return o.conn.MinRTT() }
