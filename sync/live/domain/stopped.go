package domain

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
	"petiole/sync/internal/display"
	"petiole/sync/live/traffic"
)

// This file finds the push consumers that deliver nothing to the peer because it has lost a right, for
// the status and for `why`.

// AskWithin is how long after its login an edge may still have to say that it has `hub_api`.
const AskWithin = 10 * time.Second

// mayYetAsk reports whether the edge may still have to say that it has `hub_api`. One that needs no live traffic
// says nothing. The caller holds p.work.
func (p *Peer) mayYetAsk() bool {
	wait := AskWithin
	if !p.started {
		wait = time.Second + 2*p.s.Conn().Stats().RTT
	}
	return !p.domains.told && time.Since(time.Unix(0, int64(p.domains.term))) < wait
}

// StoppedConsumer is a push consumer at this end that keeps its messages from the peer.
type StoppedConsumer struct {
	broker.PushConsumer
	Reason string // names the consumer, the cause and the remedy
}

// Stopped returns the stopped consumers that deliver to the peer's inboxes, or through one of the entries.
func (p *Peer) Stopped(entries []*Consumers) []StoppedConsumer {
	p.work.Lock()
	defer p.work.Unlock()
	list := p.stoppedForInboxes()
	for _, c := range entries {
		list = append(list, c.stopped()...)
	}
	return p.explainStopped(list)
}

// FindStopped notes for [Peer.Status] whether a consumer for the peer's inboxes lacks its right.
func (p *Peer) FindStopped() {
	p.work.Lock()
	defer p.work.Unlock()
	p.pushes.stopped = len(p.stoppedForInboxes()) > 0
}

// Status has the fields of the same names in [petiole/sync/live.Status].
type Status struct{ Domain, DomainRefused, HubAPIRefused, Stopped string }

// Status returns a snapshot.
func (p *Peer) Status() Status {
	p.work.Lock()
	defer p.work.Unlock()
	st := Status{Domain: p.verdict().Name, DomainRefused: p.verdict().Refused, HubAPIRefused: p.whyNoHubAPI()}
	if p.pushes.stopped {
		st.Stopped = p.stoppedText(p.stoppedForInboxes())
	}
	st.Stopped = cmp.Or(st.Stopped, p.staleText())
	return st
}

// StoppedText describes the entry's stopped consumers in one line, or returns "".
func (c *Consumers) StoppedText() string {
	c.peer.work.Lock()
	defer c.peer.work.Unlock()
	return c.peer.stoppedText(c.stopped())
}

// stoppedForInboxes returns the stopped consumers that deliver to an inbox of the peer. It works before
// live traffic has started too. The caller holds p.work.
func (p *Peer) stoppedForInboxes() (list []broker.PushConsumer) {
	account, own := p.account, p.replyPrefix
	switch {
	case account != nil:
	case p.id == nil:
		account, _ = p.edge.Broker.Lookup(cmp.Or(p.link.Settings().Account, accounts.Global))
		own = guard.LinkPrefix + broker.LinkHubID + "."
	default:
		account, _ = p.hub.Broker.Lookup(cmp.Or(p.id.Account, accounts.Global))
		own = guard.LinkPrefix + traffic.ReplyID(p.id.EdgeID) + "."
	}
	if account == nil {
		return nil
	}
	list = account.PushConsumers(own + ">")
	for _, prefix := range p.formerPrefixes {
		list = append(list, account.PushConsumers(prefix+">")...)
	}
	return slices.DeleteFunc(list, func(c broker.PushConsumer) bool { return p.servesPushes() && p.mayConsume(c) })
}

func (c *Consumers) stopped() (list []broker.PushConsumer) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, revoked := range c.revoked {
		list = append(list, revoked...)
	}
	return list
}

// explainStopped sorts the consumers, and adds their reasons. The caller holds p.work.
func (p *Peer) explainStopped(consumers []broker.PushConsumer) (list []StoppedConsumer) {
	for _, c := range consumers {
		var why string
		switch {
		case p.id == nil && p.link.Settings().Manage:
			why = refusedNameless
		case p.id == nil && c.Origin == "" && !guard.MadeByLink(c.To):
			why = "an earlier release may have created it for the hub, and `manage` is off; delete it, and create it again at the edge if it is yours"
		case p.id == nil:
			why = "the hub has created it, and `manage` is off; delete it, or switch `manage` on"
		case c.Origin != "" && !guard.MadeByLink(c.To) && !p.madeByPeer(c):
			why = "another edge has created it, and is revoked or has lost the right to it; delete it, or grant the right"
		case !p.mayConsume(c):
			why = "the edge has created it, and has lost the right to that request; delete it, or grant the right"
		case p.mayYetAsk():
			continue
		default:
			why = "the edge has created it, and `hub_api` is off; delete it, or switch `hub_api` on"
		}
		list = append(list, StoppedConsumer{c, display.Readable(fmt.Sprintf("push consumer %s of stream %s is stopped: %s", c.Name, c.Stream, why))})
	}
	slices.SortFunc(list, func(a, b StoppedConsumer) int { return cmp.Compare(a.Reason, b.Reason) })
	return list
}

// stoppedText describes the consumers in one line, or returns "". The caller holds p.work.
func (p *Peer) stoppedText(consumers []broker.PushConsumer) string {
	switch list := p.explainStopped(consumers); len(list) {
	case 0:
		return ""
	case 1:
		return list[0].Reason
	default:
		return fmt.Sprintf("%s (and %d more)", list[0].Reason, len(list)-1)
	}
}

// staleText describes the peer's push consumers whose tag is no longer valid at this end, or returns "". The
// link cannot renew a tag, because the peer could then name any inbox. The caller holds p.work.
func (p *Peer) staleText() string {
	stale := slices.Collect(maps.Keys(p.pushes.stale))
	if len(stale) == 0 {
		return ""
	}
	_, x, _ := traffic.SplitTag([]byte(slices.Min(stale)))
	other := "edge"
	if p.id == nil {
		other = "hub"
	}
	text := fmt.Sprintf("the %s's push consumer with the deliver subject %q is stopped: it was created before a change of hardware, account or hub; delete it, and create it again", other, x)
	if len(stale) > 1 {
		text += fmt.Sprintf(" (and %d more)", len(stale)-1)
	}
	return display.Readable(text)
}
