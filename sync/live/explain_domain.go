package live

import (
	"cmp"
	"slices"
	"strings"

	"petiole/internal/broker"
	"petiole/internal/subject"
	"petiole/sync/frame"
	"petiole/sync/live/traffic"
)

// This file is the part of explain.go that concerns requests to the JetStream of the other end.

const refusedHubAPI = "the edge's clients may not use the hub's JetStream; set `--hub-api` at the hub, or `link { hub_api: true }` at the edge"

// CutDomain splits the subject $JS.DOMAIN.API.OP.
func CutDomain(subj string) (domain, op string, ok bool) {
	rest, ok := strings.CutPrefix(subj, "$JS.")
	if domain, rest, _ = strings.Cut(rest, "."); !ok || !validDomain(domain) {
		return "", "", false
	}
	op, ok = strings.CutPrefix(rest, "API.")
	return domain, op, ok
}

// toDomain describes what the link would do with a request that is published at this end. It
// returns false unless subj names the other end's domain. The caller holds l.work.
func (l *Link) toDomain(subj string) (c Crossing, ok bool) {
	domain, op, ok := CutDomain(subj)
	if !ok {
		return c, false
	}
	d := &l.domains
	c = Crossing{Domain: domain, Subject: string(appendAPISubject(nil, []byte(op)))}
	r, routed := l.routeToDomain(&broker.LeafMsg{Subject: []byte(subj), Request: true})
	switch {
	case routed && l.id == nil && slices.ContainsFunc(bucketWrites(l.Settings()), func(prefix string) bool { return strings.HasPrefix(subj, prefix) }):
		c.Stopped = cmp.Or(r.Refused, l.refusesWrite([]byte(op)))
	case routed && l.id == nil:
		c.Stopped, c.Condition = r.Refused, "if the hub permits it, which `hub why` shows"
	case routed && d.heard.NoJetStream:
		c.Stopped = cmp.Or(r.Refused, "the account of the edge's link has no JetStream; enable it there, or change `link { account }`")
	case routed:
		c.Stopped = r.Refused
	case l.id == nil && (domain == d.own || domain != hubDomain && domain != d.heard.Domain),
		l.id != nil && domain != l.id.Token() && domain != d.heard.Domain:
		return Crossing{}, false
	case l.Leaf() == nil && l.waiting != "":
		c.Stopped = l.waiting
	case l.id == nil && !l.Settings().HubAPI:
		c.Stopped = refusedHubAPI
	case l.id == nil:
		c.Stopped = "the link does not serve this domain: the hub has not answered yet, or the account imports a service of that name"
	case d.sent.Name != "":
		c.Stopped = "the edge's domain is " + d.sent.Name
	default:
		c.Stopped = cmp.Or(d.sent.Refused, refusedManage)
	}
	return c, true
}

// fromDomain returns the frame in which the other end would send a request for subj, a subject of
// this end's JetStream. It returns nil for any other subject. The caller holds l.work.
func (l *Link) fromDomain(subj string) (Crossing, *frame.Message) {
	d, name := &l.domains, hubDomain
	if l.id == nil {
		name = cmp.Or(d.heard.Name, "DOMAIN")
	}
	op, ok := strings.CutPrefix(subj, apiPrefix)
	if domain, rest, named := CutDomain(subj); named && (domain == name || domain == d.own) {
		op, ok = rest, true
	} else if l.id != nil && strings.HasPrefix(subj, "$KV.") {
		ok = true
	}
	if !ok {
		return Crossing{}, nil
	}
	c := Crossing{Domain: name, Subject: "$JS." + name + ".API." + op}
	switch {
	case l.id == nil && d.heard.Name == "":
		c = Crossing{Domain: "of this edge", Stopped: cmp.Or(d.heard.Refused, l.refusesUse(subj), l.waiting, "the hub has not answered yet")}
	case l.id == nil, d.heard.HubAPI:
	case strings.HasPrefix(op, "$KV.") && l.Leaf() != nil:
		c.Condition = "if the edge imports the bucket " + subject.Token(op, 1)
	default:
		c.Stopped = cmp.Or(l.waiting, refusedHubAPI)
	}
	if c.Stopped == "" && l.Leaf() == nil {
		c.Stopped = cmp.Or(l.waiting, "the hub has not answered yet")
	}
	return c, &frame.Message{Channel: traffic.ChannelAPI, Subject: []byte(op), Request: true}
}
