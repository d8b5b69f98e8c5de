package live

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"petiole/internal/access/accounts"
	"petiole/internal/access/guard"
	"petiole/internal/broker"
	"petiole/sync/internal/display"
	"petiole/sync/live/traffic"
)

// This file finds the push consumers that deliver nothing to the peer because it has lost a right, for
// the status and for `why`.

// askWithin is how long after its login an older edge may still have to say that it has `hub_api`.
const askWithin = 10 * time.Second

// mayYetAsk reports whether the edge may still have to say that it has `hub_api`. One that needs no live traffic
// says nothing. The caller holds l.work.
func (l *Link) mayYetAsk() bool {
	wait := askWithin
	if !l.started {
		wait = time.Second + 2*l.s.Conn().Stats().RTT
	}
	return !l.domains.told && time.Since(time.Unix(0, int64(l.domains.term))) < wait
}

// StoppedConsumer is a push consumer at this end that keeps its messages from the peer.
type StoppedConsumer struct {
	broker.PushConsumer
	Reason string // names the consumer, the cause and the remedy
}

// Stopped returns the consumers that are stopped for lack of a right.
func (l *Link) Stopped() []StoppedConsumer {
	l.work.Lock()
	defer l.work.Unlock()
	list := l.stoppedForInboxes()
	for _, e := range l.table().outbound {
		list = append(list, e.consumers.stopped()...)
	}
	return l.explainStopped(list)
}

// stoppedForInboxes returns the stopped consumers that deliver to an inbox of the peer. It works before
// live traffic has started too. The caller holds l.work.
func (l *Link) stoppedForInboxes() (list []broker.PushConsumer) {
	account, own := l.account, l.replyPrefix
	switch {
	case account != nil:
	case l.id == nil:
		account, _ = l.edge.o.Broker.Lookup(cmp.Or(l.Settings().Account, accounts.Global))
		own = guard.LinkPrefix + broker.LinkHubID + "."
	default:
		account, _ = l.hub.o.Broker.Lookup(cmp.Or(l.id.Account, accounts.Global))
		own = guard.LinkPrefix + traffic.ReplyID(l.id.EdgeID) + "."
	}
	if account == nil {
		return nil
	}
	list = account.PushConsumers(own + ">")
	for _, prefix := range l.formerPrefixes {
		list = append(list, account.PushConsumers(prefix+">")...)
	}
	return slices.DeleteFunc(list, func(c broker.PushConsumer) bool { return l.servesPushes() && l.mayConsume(c) })
}

func (c *entryConsumers) stopped() (list []broker.PushConsumer) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, revoked := range c.revoked {
		list = append(list, revoked...)
	}
	return list
}

// explainStopped sorts the consumers, and adds their reasons. The caller holds l.work.
func (l *Link) explainStopped(consumers []broker.PushConsumer) (list []StoppedConsumer) {
	for _, c := range consumers {
		var why string
		switch {
		case l.id == nil && l.Settings().Manage:
			why = refusedNameless
		case l.id == nil && c.Origin == "" && !guard.MadeByLink(c.To):
			why = "an earlier release may have created it for the hub, and `manage` is off; delete it, and create it again at the edge if it is yours"
		case l.id == nil:
			why = "the hub has created it, and `manage` is off; delete it, or switch `manage` on"
		case c.Origin != "" && !guard.MadeByLink(c.To) && !l.madeByPeer(c):
			why = "another edge has created it, and is revoked or has lost the right to it; delete it, or grant the right"
		case !l.mayConsume(c):
			why = "the edge has created it, and has lost the right to that request; delete it, or grant the right"
		case l.mayYetAsk():
			continue
		default:
			why = "the edge has created it, and `hub_api` is off; delete it, or switch `hub_api` on"
		}
		list = append(list, StoppedConsumer{c, display.Readable(fmt.Sprintf("push consumer %s of stream %s is stopped: %s", c.Name, c.Stream, why))})
	}
	slices.SortFunc(list, func(a, b StoppedConsumer) int { return cmp.Compare(a.Reason, b.Reason) })
	return list
}

// stoppedText describes the consumers in one line, or returns "". The caller holds l.work.
func (l *Link) stoppedText(consumers []broker.PushConsumer) string {
	switch list := l.explainStopped(consumers); len(list) {
	case 0:
		return ""
	case 1:
		return list[0].Reason
	default:
		return fmt.Sprintf("%s (and %d more)", list[0].Reason, len(list)-1)
	}
}

// staleText describes the peer's push consumers whose tag is no longer valid at this end, or returns "". The
// link cannot renew a tag, because the peer could then name any inbox. The caller holds l.work.
func (l *Link) staleText() string {
	stale := slices.Collect(maps.Keys(l.pushes.stale))
	if len(stale) == 0 {
		return ""
	}
	_, x, _ := traffic.SplitTag([]byte(slices.Min(stale)))
	text := fmt.Sprintf("the %s's push consumer with the deliver subject %q is stopped: it was created before a change of hardware, account or hub; delete it, and create it again", l.peerName(), x)
	if len(stale) > 1 {
		text += fmt.Sprintf(" (and %d more)", len(stale)-1)
	}
	return display.Readable(text)
}
