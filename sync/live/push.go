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
// The client's end treats the deliver subject X like a reply subject: the consumer is created with
// _PR_.ID.TAG.X, and its deliveries are answers. So an edge can neither receive nor disturb another
// one's deliveries, and no end has to remember a consumer.
//
// A push consumer needs exact interest. The consumer's end lists such consumers on channelConsumers.
// The client's end watches each X, and lists the subscriptions on channelListeners.

// Limits of one link.
const (
	maxPushes        = 4096 // deliver subjects of the peer's consumers; also the peer's subscriptions to ours
	maxDeliverLength = 256  // bytes of X
)

const dropPushes = "more than 4096 push consumers deliver over the link; delete some, or use pull consumers"

// pushes is a link's state for push consumers. The link's work guards it, except where noted.
type pushes struct {
	watching  bool                                         // this end lists its consumers
	listeners map[broker.Interest]*broker.LeafSubscription // the peer's; nil values while it has no right
	watches   map[string]*pushWatch                        // the peer's consumers, by "TAG.X"

	// changes holds what the peer does not know yet. The link's mu guards it.
	changes map[pushItem]frame.InterestOp
}

// pushItem is a consumer or a subscription. Its subject is "TAG.X".
type pushItem struct {
	channel uint64
	broker.Interest
}

// pushWatch follows the subscriptions to one deliver subject.
type pushWatch struct {
	cancel func()
	queues map[string]struct{} // their groups, with "" for none; guarded by the link's mu
}

// createsConsumer reports whether the request, without the API prefix, has a consumer's configuration.
func createsConsumer(op []byte) bool {
	return hasPrefix(op, "CONSUMER.CREATE.") || hasPrefix(op, "CONSUMER.DURABLE.CREATE.")
}

// isInbox reports whether x is a deliver subject that a client or a copy has made up for itself. Such
// a subject needs no escaping in JSON.
func isInbox(x string) bool {
	return (strings.HasPrefix(x, "_INBOX") || strings.HasPrefix(x, "$JS.M.") || strings.HasPrefix(x, "$JS.S.")) &&
		len(x) <= maxDeliverLength && subject.ValidLiteral(x) &&
		!strings.ContainsFunc(x, func(r rune) bool { return r <= ' ' || r > '~' || strings.ContainsRune(`"\<>&`, r) })
}

// deliverSubject returns the deliver subject in a request for a consumer, as the engine reads it.
func deliverSubject(body []byte) (string, error) {
	var req struct {
		Config struct {
			DeliverSubject string `json:"deliver_subject"`
		} `json:"config"`
	}
	err := json.Unmarshal(body, &req)
	return req.Config.DeliverSubject, err
}

// wrapDeliverSubject returns the request with a deliver subject that leads back over the link. It
// leaves a subject other than an inbox alone, because that names subscribers at the consumer's end.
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

// refusesDeliverSubject returns why the peer may not create this consumer, or "". A consumer
// publishes to its deliver subject, so an edge needs the right to that, unless it leads back to it.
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

// servesPushes reports whether this end's push consumers may deliver to the peer. The caller holds work.
func (l *Link) servesPushes() bool {
	if l.id == nil {
		return l.Settings().Manage
	}
	return l.domains.heard.HubAPI && len(l.id.Rights().Publish.Allow) > 0
}

// applyPushes starts or stops this end's push consumers for the peer. The caller holds work.
func (l *Link) applyPushes() {
	for item := range l.pushes.listeners {
		l.subscribeListener(item)
	}
	if l.pushes.watching || !l.servesPushes() {
		return
	}
	prefix := broker.ListenerWatchPrefix + l.replyPrefix
	_, err := l.Leaf().Watch(prefix+">", func(in broker.Interest, present bool) { // ends with the leaf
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

// announcePush records a change for the peer. An item's changes alternate, so two that wait cancel
// out. The caller holds mu, and flushes the session afterwards.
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

// appendChanges appends what the peer does not know yet. The caller holds the link's mu.
func (p *pushes) appendChanges(dst []frame.Interest) []frame.Interest {
	for item, op := range p.changes {
		dst = append(dst, frame.Interest{Op: op, Channel: item.channel, Subject: item.Subject, Queue: item.Queue})
	}
	p.changes = nil
	return dst
}

// changeConsumer starts or ends the watch for a push consumer of the peer. The caller holds work.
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
			for queue := range w.queues { // the subscribers are still there, and get what is under way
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

// changeListener applies a change of the peer's subscriptions to a deliver subject. The caller holds work.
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

// subscribeListener subscribes for the peer, or unsubscribes while the peer has no right.
func (l *Link) subscribeListener(item broker.Interest) {
	sub := l.pushes.listeners[item]
	switch wanted := l.servesPushes(); {
	case wanted && sub == nil:
		sub, _ = l.Leaf().Subscribe(l.replyPrefix+item.Subject, item.Queue) // a group with a reserved name gets nothing
	case !wanted && sub != nil:
		sub.Close()
		sub = nil
	}
	l.pushes.listeners[item] = sub
}
