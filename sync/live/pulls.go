package live

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base32"
	"fmt"
	"time"

	"petiole/internal/access/guard"
	"petiole/internal/broker"
	"petiole/internal/subject"
	"petiole/sync/frame"
	"petiole/sync/live/traffic"
)

// This file is the consumer's end of a pull request that has crossed the link. inboxes.go is the
// client's end.
//
// A consumer drops a pull whose reply subject has no subscriber. So a pull's reply subject has an ID
// of its own for each consumer, which the link's subscription for answers does not match. The link
// subscribes to it only while the client's end announces a subscription, and has the right to pull.
//
// An older peer announces nothing. All its pulls from a consumer count as wanted while it has the right.

// maxPulls bounds the subscriptions that wait for a peer's consumers.
const maxPulls = 8192

const dropPulls = "too many clients pull over the link; use fewer consumers or subscriptions"

// pullStem is the number of characters that the ID of a pull shares with the link's other pulls.
const pullStem = 6

// pulls holds a link's state for the peer's pulls. The mutex Link.work guards it.
type pulls struct {
	// served maps the peer's announcements to their subscriptions, which are nil while the peer is gone
	// or may not pull. The subject of a key is TAG.PATTERN, and its queue is STREAM.CONSUMER.
	served map[broker.Interest]*broker.LeafSubscription
	hubAPI bool // the edge had the setting hub_api at the last refresh
}

// pulledConsumer returns STREAM.CONSUMER if a message asks that consumer for messages, and otherwise
// "". subj is the message's subject at the consumer's end.
func pulledConsumer(subj, data []byte) string {
	if traffic.HasPrefix(subj, apiPrefix+opPull) {
		return string(subj[len(apiPrefix+opPull):])
	}
	if traffic.HasPrefix(subj, ackPrefix) && asksForMore(data) && isShortAck(subj[len(ackPrefix):]) {
		return fmt.Sprintf("%s.%s", subject.Token(subj, 2), subject.Token(subj, 3))
	}
	return ""
}

// pullPrefixOf returns "_PR_.ID." for the peer's pulls from a consumer. The ID is keyed, so a peer
// cannot keep one consumer's pulls alive with the right to another.
func (l *Link) pullPrefixOf(consumer string) string {
	mac := hmac.New(sha256.New, l.key)
	mac.Write([]byte("pull " + consumer))
	return l.pullPrefix + base32.StdEncoding.EncodeToString(mac.Sum(nil))[:guard.LinkEdgeIDLen-pullStem] + "."
}

// answerPrefix returns the length of "_PR_.ID." if to is the reply subject of one of the peer's
// requests, and otherwise 0.
func (l *Link) answerPrefix(to []byte) int {
	switch {
	case !traffic.HasPrefix(to, guard.LinkPrefix):
	case traffic.HasPrefix(to, l.replyPrefix):
		return len(l.replyPrefix)
	case traffic.HasPrefix(to, l.pullPrefix) && guard.MadeByLink(to):
		return len(guard.LinkPrefix) + guard.LinkEdgeIDLen + 1
	}
	return 0
}

// admitPull gives a pull request from the peer the reply subject for its consumer. It leaves other
// messages as they are.
func (c *codec) admitPull(m *broker.LeafMsg) {
	l := c.l
	if !traffic.HasPrefix(m.Reply, l.replyPrefix) {
		return
	}
	consumer := pulledConsumer(m.Subject, m.Data)
	if consumer == "" {
		return
	}
	m.Reply = append([]byte(l.pullPrefixOf(consumer)), m.Reply[len(l.replyPrefix):]...)
	if !l.s.Has(frame.FeatureLiveChanges) {
		l.work.Lock()
		defer l.work.Unlock()
		for item := range l.pulls.served { // an older peer withdraws nothing, so make room
			if len(l.pulls.served) < maxPulls {
				break
			}
			l.endPulls(item)
		}
		l.changePulls(frame.Interest{Subject: "*.>", Queue: consumer})
	}
}

// changePulls applies a change of the peer's subscriptions that wait for a consumer. The caller
// holds l.work.
func (l *Link) changePulls(c frame.Interest) {
	item := broker.Interest{Subject: c.Subject, Queue: c.Queue}
	switch _, known := l.pulls.served[item]; {
	case c.Op != frame.InterestAdd:
		l.endPulls(item)
	case known, len(c.Subject)+len(c.Queue) > maxInboxBytes, !subject.Valid(c.Subject), subject.NumTokens(c.Subject) < 2:
	case len(l.pulls.served) >= 2*maxPulls: // additions may overtake removals
		l.tally.Drop(dropPulls, time.Now())
	default:
		if l.pulls.served == nil {
			l.pulls.served = map[broker.Interest]*broker.LeafSubscription{}
		}
		l.subscribePulls(item)
	}
}

// subscribePulls subscribes to the reply subjects of the pulls that item stands for. It unsubscribes
// instead if the peer may not pull from the consumer, or is gone.
func (l *Link) subscribePulls(item broker.Interest) {
	sub := l.pulls.served[item]
	switch {
	case l.refusesUse(apiPrefix+opPull+item.Queue) != "":
		l.endPulls(item)
		sub = nil
	case l.gone() && sub != nil: // the queued deliveries may still leave
		sub.Close()
		sub = nil
	case !l.gone() && sub == nil:
		sub, _ = l.Leaf().Subscribe(l.pullReplies(item), "") // fails only if the link has ended
	}
	l.pulls.served[item] = sub
}

func (l *Link) pullReplies(item broker.Interest) string {
	return l.pullPrefixOf(item.Queue) + "*" + item.Subject[len(subject.Token(item.Subject, 0)):]
}

func (l *Link) endPulls(item broker.Interest) {
	sub := l.pulls.served[item]
	if sub != nil {
		sub.Close()
	}
	if sub != nil || l.gone() {
		l.lanes.DiscardDeliveries(l.pullReplies(item))
	}
	delete(l.pulls.served, item)
}

// applyPulls ends the pulls that the settings and rights no longer permit. The caller holds l.work.
func (l *Link) applyPulls() {
	hubAPI := l.domains.heard.HubAPI
	if l.id == nil {
		hubAPI = l.Settings().HubAPI
	}
	ended := l.pulls.hubAPI && !hubAPI
	l.pulls.hubAPI = hubAPI
	if ended && l.id == nil {
		l.inboxes.clear()
	}
	for item := range l.pulls.served {
		if ended && l.id != nil {
			l.endPulls(item)
		} else {
			l.subscribePulls(item)
		}
	}
}

// resumePulls asks the hub which clients still wait for the pulls of the edge's last connection. The
// hub may be another node now, which knows nothing of them. The caller holds l.work.
func (l *Link) resumePulls(items []broker.Interest) {
	for _, item := range items {
		if l.s.Has(frame.FeatureLiveChanges) {
			l.interest.Send(traffic.ChannelResume, item, frame.InterestAdd)
		} else {
			l.changePulls(frame.Interest{Subject: item.Subject, Queue: item.Queue})
		}
	}
}

// pullKey returns the key of the consumer that a pull's reply subject belongs to, which is empty for another subject.
func (l *Link) pullKey(to []byte) []byte {
	if traffic.HasPrefix(to, l.replyPrefix) {
		return nil
	}
	return to[:l.answerPrefix(to)]
}
