package domain

import (
	"cmp"
	"slices"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/nats/broker"
	"petiole/sync/frame"
	"petiole/sync/live/traffic"
)

// This file explains, for the `why` command, the requests to the JetStream of the other end.

const refusedHubAPI = "the edge's clients may not use the hub's JetStream; set `hub_api` in its plan at the hub, or `link { hub_api: true }` at the edge"

// CutDomain splits the subject $JS.DOMAIN.API.OP.
func CutDomain(subj string) (domain, op string, ok bool) {
	rest, ok := strings.CutPrefix(subj, "$JS.")
	domain, rest, _ = strings.Cut(rest, ".")
	if !ok || !validDomain(domain) {
		return "", "", false
	}
	op, ok = strings.CutPrefix(rest, "API.")
	return domain, op, ok
}

// ToDomain describes what the link would do with a request that is published at this end. It
// returns false unless subj names the other end's domain. waiting is why the hub has not started, or "".
func (p *Peer) ToDomain(subj, waiting string, refusesWrite func(subj []byte) string) (c traffic.Crossing, ok bool) {
	p.work.Lock()
	defer p.work.Unlock()
	domain, op, ok := CutDomain(subj)
	if !ok {
		return c, false
	}
	d := &p.domains
	c = traffic.Crossing{Domain: domain, Subject: string(appendAPISubject(nil, []byte(op)))}
	r, routed := p.routeToDomain(&broker.LeafMsg{Subject: []byte(subj), Request: true})
	switch {
	case routed && p.id == nil && slices.ContainsFunc(BucketWrites(p.link.Settings()), func(prefix string) bool { return strings.HasPrefix(subj, prefix) }):
		c.Stopped = cmp.Or(r.Refused, refusesWrite([]byte(op)))
	case routed && p.id == nil:
		c.Stopped, c.Condition = r.Refused, "if the hub permits it, which `hub why` shows"
	case routed && d.heard.NoJetStream:
		c.Stopped = cmp.Or(r.Refused, "the account of the edge's link has no JetStream; enable it there, or change `link { account }`")
	case routed:
		c.Stopped = r.Refused
	case p.id == nil && (domain == d.own || domain != hubDomain && domain != d.heard.Domain),
		p.id != nil && domain != p.id.Token() && domain != d.heard.Domain:
		return traffic.Crossing{}, false
	case p.link.Leaf() == nil && waiting != "":
		c.Stopped = waiting
	case p.id == nil && !p.link.Settings().HubAPI:
		c.Stopped = refusedHubAPI
	case p.id == nil:
		c.Stopped = "the link does not serve this domain: the hub has not answered yet, or the account imports a service of that name"
	case d.sent.Name != "":
		c.Stopped = "the edge's domain is " + d.sent.Name
	default:
		c.Stopped = cmp.Or(d.sent.Refused, RefusedManage)
	}
	return c, true
}

// FromDomain returns the frame in which the other end would send a request for subj, a subject of
// this end's JetStream. It returns nil for any other subject.
func (p *Peer) FromDomain(subj, waiting string) (traffic.Crossing, *frame.Message) {
	p.work.Lock()
	defer p.work.Unlock()
	d, name := &p.domains, hubDomain
	if p.id == nil {
		name = cmp.Or(d.heard.Name, "DOMAIN")
	}
	op, ok := strings.CutPrefix(subj, APIPrefix)
	if domain, rest, named := CutDomain(subj); named && (domain == name || domain == d.own) {
		op, ok = rest, true
	} else if p.id != nil && strings.HasPrefix(subj, "$KV.") {
		ok = true
	}
	if !ok {
		return traffic.Crossing{}, nil
	}
	c := traffic.Crossing{Domain: name, Subject: "$JS." + name + ".API." + op}
	switch {
	case p.id == nil && d.heard.Name == "":
		c = traffic.Crossing{Domain: "of this edge", Stopped: cmp.Or(d.heard.Refused, p.refusesUse(subj), waiting, "the hub has not answered yet")}
	case p.id == nil, d.heard.HubAPI:
	case strings.HasPrefix(op, "$KV.") && p.link.Leaf() != nil:
		c.Condition = "if the edge imports the bucket " + subject.Token(op, 1)
	default:
		c.Stopped = cmp.Or(waiting, refusedHubAPI)
	}
	if c.Stopped == "" && p.link.Leaf() == nil {
		c.Stopped = cmp.Or(waiting, "the hub has not answered yet")
	}
	return c, &frame.Message{Channel: traffic.ChannelAPI, Subject: []byte(op), Request: true}
}
