package domain

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
	"petiole/sync/frame"
	"petiole/sync/live/traffic"
	"petiole/sync/transport"
)

// The deliver subject of a push consumer names the device that created it, and has a tag that only
// that device can check. When new hardware takes an invited edge's place, the hub announces the inbox X
// of each such consumer. The edge answers with a tag of its own. The hub then sends the deliveries
// under that tag, and shows X in the consumer's description. The consumer itself does not change.

const dropStray = "a client subscribes to %.256q, the deliver subject of another edge's push consumer, and gets nothing; give each edge its own, or share a pull consumer; if hardware that was replaced long ago made it, create it again"

const dropInherited = "a push consumer of the replaced device delivers to %.256q, and `link { deny }` or `plan: ask` keeps the hub from that subject; delete the consumer, and let its client create it again"

// inherit records that a consumer of a replaced device has begun or ended. Its deliver subject is
// prefix followed by tagged. The caller holds mu.
func (p *Peer) inherit(prefix, tagged string, present bool) {
	_, x, _ := strings.Cut(tagged, ".")
	had := len(p.pushes.inherited[x]) > 0
	p.pushes.inherited = setMember(p.pushes.inherited, x, prefix+tagged, present)
	if has := len(p.pushes.inherited[x]) > 0; has != had {
		p.interest.Queue(traffic.ChannelInherited, broker.Interest{Subject: x}, traffic.InterestOp(has))
	}
	if !present {
		p.aliases.Delete(prefix + tagged)
	}
	p.link.RefreshSoon()
}

// offer is the state of an inherited consumer at an edge.
type offer uint8

const (
	offerWaits   offer = iota // for `hub_api`
	offerRefused              // and counted as a drop
	offerTaken                // the edge watches the inbox
)

// changeInherited handles the hub's announcement of an inherited consumer, at an edge. The caller holds
// p.work.
func (p *Peer) changeInherited(c frame.Interest) {
	ps, x := &p.pushes, c.Subject
	switch state, known := ps.offers[x]; {
	case c.Op != frame.InterestAdd:
		delete(ps.offers, x)
		if state == offerTaken {
			p.changeConsumer(frame.Interest{Op: c.Op, Subject: p.tagInbox(x)})
		}
	case known, !wrappable(x):
	case len(ps.offers) >= maxPushes:
		p.tally.Drop(dropPushes, time.Now())
	default:
		if ps.offers == nil {
			ps.offers = map[string]offer{}
		}
		ps.offers[x] = offerWaits
		p.judgeOffer(x)
	}
}

// judgeOffer takes an inherited consumer as soon as the settings permit that. The hub learns a tag for
// the inbox x, which lets it publish there. So that must be a subject which no live entry could carry,
// unless the hub may add any entry anyway. The caller holds p.work.
func (p *Peer) judgeOffer(x string) {
	s, offers := p.link.Settings(), p.pushes.offers
	switch ordinary := guard.Classify(x) == guard.Ordinary; {
	case offers[x] == offerTaken, !s.HubAPI:
	case IsInbox(x), ordinary && (strings.HasPrefix(x, "_") || s.Unrestricted):
		offers[x] = offerTaken
		p.changeConsumer(frame.Interest{Op: frame.InterestAdd, Subject: p.tagInbox(x)})
	case offers[x] == offerWaits:
		offers[x] = offerRefused
		p.tally.Drop(fmt.Sprintf(dropInherited, x), time.Now())
	}
}

// tagInbox returns TAG.X for the inbox x.
func (p *Peer) tagInbox(x string) string {
	return traffic.NewTagger(p.key).Tagged(transport.UrgencyBulk, x)
}

// aliasInherited returns the inherited deliver subjects for the inbox in tagged, which has the form
// TAG.X. From now on their messages are sent to tagged.
func (p *Peer) aliasInherited(tagged string) []string {
	_, x, _ := strings.Cut(tagged, ".")
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, to := range p.pushes.inherited[x] {
		p.aliases.Store(to, tagged)
	}
	return slices.Clone(p.pushes.inherited[x])
}

// KeepAliases takes the aliases of the connection whose hold the link has got. The edge names its tags again only
// a round trip after that hold has ended.
func (p *Peer) KeepAliases(from *Peer) {
	if from.replyPrefix == p.replyPrefix {
		from.aliases.Range(func(to, tagged any) bool {
			p.aliases.Store(to, tagged)
			return true
		})
	}
}

// aliasOf returns the tagged subject under which the edge takes the messages for to, an inherited
// deliver subject. It returns "" for any other subject.
func (p *Peer) aliasOf(to []byte) string {
	if len(p.formerPrefixes) == 0 || !traffic.HasPrefix(to, guard.LinkPrefix) {
		return ""
	}
	alias, _ := p.aliases.Load(string(to))
	tagged, _ := alias.(string)
	return tagged
}

// unwrapInherited shows the inbox in place of each inherited deliver subject in a response.
func (p *Peer) unwrapInherited(data []byte) []byte {
	for _, prefix := range p.formerPrefixes {
		for {
			before, after, found := bytes.Cut(data, []byte(deliverKey+prefix))
			if !found || len(after) <= traffic.TagLength {
				break
			}
			data = slices.Concat(before, []byte(deliverKey), after[traffic.TagLength+1:])
		}
	}
	return data
}

// restoreInherited puts the inherited deliver subject into a request that creates a consumer with
// the same inbox. Otherwise a repeated request would count as a change of the consumer.
func (p *Peer) restoreInherited(body []byte) []byte {
	if len(p.formerPrefixes) == 0 {
		return body
	}
	before, after, _ := bytes.Cut(body, []byte(deliverKey+p.replyPrefix))
	tagged, rest := cutString(after)
	_, x, _ := strings.Cut(tagged, ".")
	p.mu.Lock()
	defer p.mu.Unlock()
	if list := p.pushes.inherited[x]; len(list) > 0 {
		to, _ := json.Marshal(list[0]) // cannot fail: a string
		return slices.Concat(before, []byte(deliverKey), to[1:], rest)
	}
	return body
}

// WatchStrays reports the edge's clients that bind to a push consumer of another edge, as the members
// of a deliver group in two shops would.
func (p *Peer) WatchStrays() {
	_, _ = p.link.Leaf().Watch(guard.LinkPrefix+">", func(in broker.Interest, present bool) { // it fails only if the link has ended, and ends with it
		to := []byte(in.Subject)
		if present && guard.MadeByLink(to) && p.answerPrefix(to) == 0 && subject.ValidLiteral(to) && traffic.AnswerUrgency(subject.Token(to, 2)) == transport.UrgencyBulk {
			p.tally.Drop(fmt.Sprintf(dropStray, guard.Inner(in.Subject)), time.Now())
		}
	})
}
