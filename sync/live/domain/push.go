package domain

import (
	"slices"
	"strings"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
	"petiole/sync/frame"
	"petiole/sync/live/traffic"
)

// This file serves push consumers whose client is at the other end of the link.
//
// The client's end treats the deliver subject X like a reply subject: it rewrites X to
// _PR_.ID.TAG.X in the request that creates the consumer, and the deliveries return like replies.
// ID names the edge, and TAG is an HMAC that only the client's end can make (see [traffic.Tagger]).
// So an edge can neither receive nor disturb another edge's deliveries, and neither end has to
// store anything about a consumer.
//
// A push consumer delivers only while its exact deliver subject has a subscriber. So the consumer's
// end announces such consumers to the peer on traffic.ChannelConsumers. The client's end watches each X,
// and announces the subscriptions to it on traffic.ChannelListeners.

// Limits on the push consumers of one link.
const (
	maxPushes        = 4096 // bounds the peer's consumers that deliver to this end, and separately the peer's subscriptions to this end's consumers
	MaxDeliverLength = 256  // bounds the length of a client's deliver subject, in bytes
)

const dropPushes = "more than 4096 push consumers deliver over the link; delete some, or use pull consumers"

// pushes holds a link's state for push consumers. The mutex Peer.work guards it, except where
// noted.
type pushes struct {
	watching bool // this end has started to announce its push consumers to the peer
	stopped  bool // the last refresh has found a consumer for the peer's inboxes that lacks its right
	// listeners maps the peer's subscriptions to deliver subjects to their local counterparts, by
	// subject. There are none while the peer may not use the consumer.
	listeners map[broker.Interest]map[string]*broker.LeafSubscription
	watches   map[string]*pushWatch // one watch for each of the peer's push consumers, by tagged deliver subject ("TAG.X")
	offers    map[string]offer      // at an edge, the inherited consumers that the hub has announced, by inbox

	stale map[string]struct{} // the peer's consumers whose tag this end has not made, like the keys of watches

	// awaitsMarker says that a new marker needs a refresh: a subscription of the peer has outlasted its
	// marker, or any new consumer would be stopped. Peer.mu guards it.
	awaitsMarker bool
	// consumers lists, at a hub, the consumers that deliver to each subject. Peer.mu guards it.
	consumers map[string][]broker.PushConsumer
	// inherited lists the deliver subjects of replaced devices for each inbox. Peer.mu guards it.
	inherited map[string][]string
}

// pushWatch tracks the local subscriptions to the deliver subject of one push consumer at the peer.
type pushWatch struct {
	cancel func()
	users  int                 // the peer's announcements that the watch serves
	queues map[string]struct{} // the subscriptions' queue groups, with "" for a plain subscription; guarded by Peer.mu
}

// servesPushes reports whether this end's push consumers may deliver to the peer. The caller holds
// p.work.
func (p *Peer) servesPushes() bool {
	if p.id == nil {
		return p.managed()
	}
	return p.domains.heard.HubAPI && len(p.id.Rights().Publish.Allow) > 0
}

// mayConsume reports whether the peer has the right to the request that has created the push consumer.
// An older version has not recorded the request, so any that can create the consumer will do.
func (p *Peer) mayConsume(c broker.PushConsumer) bool {
	if p.id == nil {
		return p.managed()
	}
	if origin := strings.SplitN(c.Origin, ".", 3); len(origin) == 3 {
		return p.refusesUse(APIPrefix+origin[2]) == ""
	}
	const create = APIPrefix + "CONSUMER.CREATE."
	r := p.id.Rights()
	named := create + c.Stream + "." + c.Name
	usual, old := strings.TrimSuffix(named+"."+c.Filter, "."), create+c.Stream
	if c.Durable {
		old = APIPrefix + "CONSUMER.DURABLE.CREATE." + c.Stream + "." + c.Name
	}
	return !guard.Matches(r.Publish.Deny, usual, "") && (r.MayPublish(usual) || r.MayPublish(named) || r.MayPublish(old))
}

// applyPushes enables or disables deliveries from this end's push consumers to the peer, according
// to the current settings and rights. The caller holds p.work.
func (p *Peer) applyPushes() {
	p.subscribeListeners()
	for x := range p.pushes.offers {
		p.judgeOffer(x)
	}
	if p.pushes.watching || !p.servesPushes() {
		return
	}
	p.pushes.watching = p.watchConsumers(p.replyPrefix, func(s string, present bool) {
		p.interest.Queue(traffic.ChannelConsumers, broker.Interest{Subject: s}, traffic.InterestOp(present))
	})
	for _, prefix := range p.formerPrefixes {
		p.watchConsumers(prefix, func(s string, present bool) { p.inherit(prefix, s, present) })
	}
}

// watchConsumers calls fn, with mu held, when a deliver subject below prefix gains or loses its
// consumers. fn gets the rest of the subject. The watch ends with the link. watchConsumers reports
// false if the link has ended.
func (p *Peer) watchConsumers(prefix string, fn func(rest string, present bool)) bool {
	marker := broker.MarkerOf(prefix)
	_, err := p.link.Leaf().Watch(marker+">", func(in broker.Interest, present bool) {
		s, ok := strings.CutPrefix(in.Subject, marker)
		if !ok || len(s) > traffic.MaxInterest || subject.HasWildcard(s) {
			return
		}
		p.mu.Lock()
		if in.Queue == "" {
			fn(s, present)
			if present && p.id != nil && p.pushes.awaitsMarker {
				p.link.RefreshSoon()
			}
		} else if c, ok := broker.ParsePushConsumer(in); ok && p.id != nil {
			p.pushes.consumers = setMember(p.pushes.consumers, prefix+s, c, present)
			if !p.mayConsume(c) {
				p.link.RefreshSoon()
			}
		}
		p.mu.Unlock()
		p.s.Flush()
	})
	return err == nil
}

// setMember adds v to the list m[key], or removes it. It returns m, which may have been nil.
func setMember[V comparable](m map[string][]V, key string, v V, present bool) map[string][]V {
	if m == nil {
		m = map[string][]V{}
	}
	list := slices.DeleteFunc(m[key], func(other V) bool { return other == v })
	if present {
		list = append(list, v)
	}
	m[key] = list
	if len(list) == 0 {
		delete(m, key)
	}
	return m
}

// changeConsumer starts or stops watching the local subscriptions to a deliver subject, when the
// peer announces or withdraws a push consumer. The caller holds p.work.
func (p *Peer) changeConsumer(c frame.Interest) {
	ps := &p.pushes
	item := func(queue string) broker.Interest { return broker.Interest{Subject: c.Subject, Queue: queue} }
	if w := ps.watches[c.Subject]; w != nil {
		if c.Op == frame.InterestAdd {
			w.users++
			return
		}
		w.users--
		if w.users == 0 {
			w.cancel()
			delete(ps.watches, c.Subject)
			p.mu.Lock()
			for queue := range w.queues { // send a reset rather than a removal: the subscribers still exist, so the peer must not discard the deliveries that it has queued for them
				p.interest.Queue(traffic.ChannelListeners, item(queue), frame.InterestReset)
			}
			p.mu.Unlock()
			p.s.Flush()
		}
		return
	}
	tag, x, ok := traffic.SplitTag([]byte(c.Subject))
	delete(ps.stale, c.Subject)
	if c.Op != frame.InterestAdd || !ok || !wrappable(string(x)) {
		return
	}
	if len(ps.watches)+len(ps.stale) >= maxPushes {
		p.tally.Drop(dropPushes, time.Now())
		return
	}
	if !traffic.NewTagger(p.key).Check(tag, x) {
		if ps.stale == nil {
			ps.stale = map[string]struct{}{}
		}
		ps.stale[c.Subject] = struct{}{}
		return
	}
	w := &pushWatch{users: 1, queues: map[string]struct{}{}}
	var err error
	if w.cancel, err = p.link.Leaf().Watch(string(x), func(in broker.Interest, present bool) {
		if in.Standby || in.Subject != string(x) || len(c.Subject)+len(in.Queue) > traffic.MaxInterest {
			return
		}
		p.mu.Lock()
		delete(w.queues, in.Queue)
		if present {
			w.queues[in.Queue] = struct{}{}
		}
		p.interest.Queue(traffic.ChannelListeners, item(in.Queue), traffic.InterestOp(present))
		p.mu.Unlock()
		p.s.Flush()
	}); err != nil {
		return
	}
	if ps.watches == nil {
		ps.watches = map[string]*pushWatch{}
	}
	ps.watches[c.Subject] = w
}

// changeListener applies a change of the peer's subscriptions to the deliver subject of a local
// push consumer. The caller holds p.work.
func (p *Peer) changeListener(c frame.Interest) {
	ps, item := &p.pushes, broker.Interest{Subject: c.Subject, Queue: c.Queue}
	subs, known := ps.listeners[item]
	switch {
	case c.Op != frame.InterestAdd:
		delete(ps.listeners, item)
		for to, sub := range subs {
			sub.Close()
			if c.Op == frame.InterestRemove && c.Queue == "" {
				p.link.DiscardDeliveries(to)
			}
		}
	case known, !ps.watching, len(c.Subject)+len(c.Queue) > traffic.MaxInterest, !subject.ValidLiteral(c.Subject):
	case len(ps.listeners) >= maxPushes:
		p.tally.Drop(dropPushes, time.Now())
	default:
		if ps.listeners == nil {
			ps.listeners = map[broker.Interest]map[string]*broker.LeafSubscription{}
		}
		ps.listeners[item] = map[string]*broker.LeafSubscription{}
		p.subscribeListener(item)
	}
}

func (p *Peer) subscribeListeners() {
	p.awaitSyncPointer(!p.servesPushes())
	for item := range p.pushes.listeners {
		p.subscribeListener(item)
	}
}

func (p *Peer) awaitSyncPointer(awaits bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pushes.awaitsMarker = awaits
}

// hasMarker reports whether a consumer shows itself for the deliver subject. If none does, the next marker
// refreshes the link.
func (p *Peer) hasMarker(to string) bool {
	marker := broker.MarkerOf(to)
	if p.account.Listens(marker, "") {
		return true
	}
	p.awaitSyncPointer(true)
	return p.account.Listens(marker, "") // it may have come meanwhile
}

// subscribeListener subscribes to a local push consumer's deliver subject on behalf of the peer. It
// unsubscribes instead while the peer is gone, or may not use the consumer. A hub also unsubscribes while the
// subject has no marker, as when the consumer changes its leader: it cannot check the right then.
func (p *Peer) subscribeListener(item broker.Interest) {
	var wanted []string
	if p.servesPushes() {
		wanted = append(p.aliasInherited(item.Subject), p.replyPrefix+item.Subject)
	}
	p.mu.Lock()
	wanted = slices.DeleteFunc(wanted, func(to string) bool {
		return slices.ContainsFunc(p.pushes.consumers[to], func(c broker.PushConsumer) bool { return !p.mayConsume(c) })
	})
	p.mu.Unlock()
	paused := func(to string) bool { return p.link.Gone() || p.id != nil && !p.hasMarker(to) }
	subs := p.pushes.listeners[item]
	for to, sub := range subs {
		permitted := slices.Contains(wanted, to)
		if !permitted || paused(to) {
			sub.Close()
			delete(subs, to)
		}
		if !permitted {
			p.link.DiscardDeliveries(to)
		}
	}
	for _, to := range wanted {
		if subs[to] != nil || paused(to) {
			continue
		}
		if sub, err := p.link.Leaf().Subscribe(to, item.Queue); err == nil { // a queue group with a reserved name simply gets no messages
			subs[to] = sub
		}
	}
}
