package live

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"petiole/internal/broker"
	"petiole/internal/subject"
	"petiole/sync/carrier"
	"petiole/sync/frame"
)

// This file serves push consumers whose client is at the other end of the link.
//
// The client's end treats the deliver subject X like a reply subject: it rewrites X to
// _PR_.ID.TAG.X in the request that creates the consumer, and the deliveries return like replies.
// ID names the edge, and TAG is an HMAC that only the client's end can make (see reply.go).
// So an edge can neither receive nor disturb another edge's deliveries, and neither end has to
// store anything about a consumer.
//
// A push consumer delivers only while its exact deliver subject has a subscriber. So the consumer's
// end announces such consumers to the peer on channelConsumers. The client's end watches each X,
// and announces the subscriptions to it on channelListeners.

// Limits on the push consumers of one link.
const (
	maxPushes        = 4096 // bounds the peer's consumers that deliver to this end, and separately the peer's subscriptions to this end's consumers
	maxDeliverLength = 256  // bounds the length of a client's deliver subject, in bytes
)

const dropPushes = "more than 4096 push consumers deliver over the link; delete some, or use pull consumers"

// pushes holds a link's state for push consumers. The mutex Link.work guards it, except where
// noted.
type pushes struct {
	watching  bool                                         // this end has started to announce its push consumers to the peer
	listeners map[broker.Interest]*broker.LeafSubscription // maps the peer's subscriptions to deliver subjects to their local counterparts, which are nil while the peer may not use this end's consumers
	watches   map[string]*pushWatch                        // one watch for each of the peer's push consumers, by tagged deliver subject ("TAG.X")

	// changes holds the changes of consumers and subscriptions that have not been sent to the peer
	// yet. The link's mu guards it.
	changes map[pushItem]frame.InterestOp
}

// pushItem identifies a push consumer, or a subscription to its deliver subject, in a message to
// the peer. Its subject has the form "TAG.X", where X is the deliver subject and TAG authenticates
// it.
type pushItem struct {
	channel uint64
	broker.Interest
}

// pushWatch tracks the local subscriptions to the deliver subject of one push consumer at the peer.
type pushWatch struct {
	cancel func()
	queues map[string]struct{} // the subscriptions' queue groups, with "" for a plain subscription; guarded by the link's mu
}

// createsConsumer reports whether op, an API subject without its prefix, is a request to create a
// consumer.
func createsConsumer(op []byte) bool {
	return hasPrefix(op, "CONSUMER.CREATE.") || hasPrefix(op, "CONSUMER.DURABLE.CREATE.")
}

// isInbox reports whether the deliver subject x is a private inbox that a client, mirror or source
// has generated for itself. It accepts only subjects that need no escaping in JSON.
func isInbox(x string) bool {
	return (strings.HasPrefix(x, "_INBOX") || strings.HasPrefix(x, "$JS.M.") || strings.HasPrefix(x, "$JS.S.")) &&
		len(x) <= maxDeliverLength && subject.ValidLiteral(x) &&
		!strings.ContainsFunc(x, func(r rune) bool { return r <= ' ' || r > '~' || strings.ContainsRune(`"\<>&`, r) })
}

// deliverSubject returns the deliver subject in a request to create a consumer. It decodes the JSON
// as the JetStream engine does, so that both see the same subject.
func deliverSubject(body []byte) (string, error) {
	var req struct {
		Config struct {
			DeliverSubject string `json:"deliver_subject"`
		} `json:"config"`
	}
	err := json.Unmarshal(body, &req)
	return req.Config.DeliverSubject, err
}

// wrapDeliverSubject rewrites the deliver subject in a request to create a consumer at the peer, so
// that the deliveries come back over the link. It rewrites only inboxes. Any other subject is meant
// for subscribers at the consumer's end, and stays unchanged.
func (c *codec) wrapDeliverSubject(body []byte) []byte {
	var req, config map[string]json.RawMessage
	x, err := deliverSubject(body)
	if err != nil || !isInbox(x) || json.Unmarshal(body, &req) != nil || json.Unmarshal(req["config"], &config) != nil || config == nil {
		return body
	}
	config["deliver_subject"] = fmt.Appendf(nil, `"%s%s.%s"`, c.l.peerPrefix, c.tags.Append(nil, carrier.UrgencyBulk, []byte(x)), x)
	req["config"], _ = json.Marshal(config) // cannot fail: the values are valid JSON
	body, _ = json.Marshal(req)
	return body
}

// unwrapDeliverSubjects undoes wrapDeliverSubject in a response that describes consumers. It returns
// any other data as it is.
func (c *codec) unwrapDeliverSubjects(data []byte) []byte {
	if !hasPrefix(data, `{"type":"io.nats.jetstream.api.v1.consumer_`) {
		return data
	}
	const key = `"deliver_subject":"`
	var out []byte
	for wrapped := []byte(key + c.l.peerPrefix); ; {
		before, after, found := bytes.Cut(data, wrapped)
		if out = append(out, before...); !found {
			return out
		}
		value, _, _ := bytes.Cut(after, []byte(`"`))
		if tag, x, ok := splitTag(value); ok && c.tags.Check(tag, x) {
			out, data = append(out, key...), after[len(tag)+1:]
		} else {
			out, data = append(out, wrapped...), after
		}
	}
}

// refusesDeliverSubject returns why the peer may not create the consumer in this request, or "". A
// consumer publishes to its deliver subject. So an edge must have the right to publish to that
// subject, unless the subject only routes the deliveries back to the same edge.
func (l *Link) refusesDeliverSubject(body []byte) string {
	if l.id == nil {
		return ""
	}
	to, err := deliverSubject(body)
	switch {
	case err != nil:
		return "the request is not valid JSON"
	case to == "", strings.HasPrefix(to, l.replyPrefix), l.id.Rights().MayPublish(to):
		return ""
	}
	return fmt.Sprintf("the hub does not permit this edge to publish to the deliver subject %.256q; use an inbox", to)
}

// servesPushes reports whether this end's push consumers may deliver to the peer. The caller holds
// l.work.
func (l *Link) servesPushes() bool {
	if l.id == nil {
		return l.Settings().Manage
	}
	return l.domains.heard.HubAPI && len(l.id.Rights().Publish.Allow) > 0
}

// applyPushes enables or disables deliveries from this end's push consumers to the peer, according
// to the current settings and rights. The caller holds l.work.
func (l *Link) applyPushes() {
	for item := range l.pushes.listeners {
		l.subscribeListener(item)
	}
	if l.pushes.watching || !l.servesPushes() {
		return
	}
	prefix := broker.ListenerWatchPrefix + l.replyPrefix
	_, err := l.Leaf().Watch(prefix+">", func(in broker.Interest, present bool) { // the watch needs no cancel function: it ends when the link is unregistered from the broker
		if s, ok := strings.CutPrefix(in.Subject, prefix); ok && in.Queue == "" && len(s) <= maxInterest && !subject.HasWildcard(s) {
			l.mu.Lock()
			l.announcePush(pushItem{channelConsumers, broker.Interest{Subject: s}}, interestOp(present))
			l.mu.Unlock()
			l.s.Flush()
		}
	})
	l.pushes.watching = err == nil
}

func interestOp(present bool) frame.InterestOp {
	if present {
		return frame.InterestAdd
	}
	return frame.InterestRemove
}

// announcePush queues, for the peer, the start or end of a consumer or subscription. Starts and
// ends of one item alternate, so if a change is already queued, the two cancel out. The caller
// holds mu, and flushes the session afterwards.
func (l *Link) announcePush(item pushItem, op frame.InterestOp) {
	if _, waits := l.pushes.changes[item]; waits {
		delete(l.pushes.changes, item)
		return
	}
	if l.pushes.changes == nil {
		l.pushes.changes = map[pushItem]frame.InterestOp{}
	}
	l.pushes.changes[item] = op
	l.version++
}

// appendChanges appends the queued changes of consumers and subscriptions to dst, and empties the
// queue. The caller holds the link's mu.
func (p *pushes) appendChanges(dst []frame.Interest) []frame.Interest {
	for item, op := range p.changes {
		dst = append(dst, frame.Interest{Op: op, Channel: item.channel, Subject: item.Subject, Queue: item.Queue})
	}
	p.changes = nil
	return dst
}

// changeConsumer starts or stops watching the local subscriptions to a deliver subject, when the
// peer announces or withdraws a push consumer. The caller holds l.work.
func (l *Link) changeConsumer(c frame.Interest) {
	p := &l.pushes
	item := func(queue string) pushItem {
		return pushItem{channelListeners, broker.Interest{Subject: c.Subject, Queue: queue}}
	}
	if w := p.watches[c.Subject]; w != nil {
		if c.Op != frame.InterestAdd {
			w.cancel()
			delete(p.watches, c.Subject)
			l.mu.Lock()
			for queue := range w.queues { // send a reset rather than a removal: the subscribers still exist, so the peer must not discard the deliveries that it has queued for them
				l.announcePush(item(queue), frame.InterestReset)
			}
			l.mu.Unlock()
			l.s.Flush()
		}
		return
	}
	tag, x, ok := splitTag([]byte(c.Subject))
	if tags := (Tagger{key: l.key}); c.Op != frame.InterestAdd || !ok || !isInbox(string(x)) || !tags.Check(tag, x) {
		return
	}
	if len(p.watches) >= maxPushes {
		l.tally.drop(dropPushes, time.Now())
		return
	}
	w := &pushWatch{queues: map[string]struct{}{}}
	var err error
	if w.cancel, err = l.Leaf().Watch(string(x), func(in broker.Interest, present bool) {
		if in.Subject != string(x) || len(c.Subject)+len(in.Queue) > maxInterest {
			return
		}
		l.mu.Lock()
		if delete(w.queues, in.Queue); present {
			w.queues[in.Queue] = struct{}{}
		}
		l.announcePush(item(in.Queue), interestOp(present))
		l.mu.Unlock()
		l.s.Flush()
	}); err != nil {
		return
	}
	if p.watches == nil {
		p.watches = map[string]*pushWatch{}
	}
	p.watches[c.Subject] = w
}

// changeListener applies a change of the peer's subscriptions to the deliver subject of a local
// push consumer. The caller holds l.work.
func (l *Link) changeListener(c frame.Interest) {
	p, item := &l.pushes, broker.Interest{Subject: c.Subject, Queue: c.Queue}
	sub, known := p.listeners[item]
	switch {
	case c.Op != frame.InterestAdd:
		if delete(p.listeners, item); sub != nil {
			sub.Close()
		}
		if sub != nil && c.Op == frame.InterestRemove && c.Queue == "" {
			l.discardDeliveries(l.replyPrefix + c.Subject)
		}
	case known, !p.watching, len(c.Subject)+len(c.Queue) > maxInterest, !subject.ValidLiteral(c.Subject):
	case len(p.listeners) >= maxPushes:
		l.tally.drop(dropPushes, time.Now())
	default:
		if p.listeners == nil {
			p.listeners = map[broker.Interest]*broker.LeafSubscription{}
		}
		l.subscribeListener(item)
	}
}

// subscribeListener subscribes to a local push consumer's deliver subject on behalf of the peer. It
// unsubscribes instead while the peer may not use this end's consumers.
func (l *Link) subscribeListener(item broker.Interest) {
	sub := l.pushes.listeners[item]
	switch wanted := l.servesPushes(); {
	case wanted && sub == nil:
		sub, _ = l.Leaf().Subscribe(l.replyPrefix+item.Subject, item.Queue) // ignore the error: a queue group with a reserved name simply gets no messages
	case !wanted && sub != nil:
		sub.Close()
		sub = nil
	}
	l.pushes.listeners[item] = sub
}
