package live

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"petiole/internal/broker"
	"petiole/internal/plan"
	"petiole/internal/subject"
	"petiole/sync/frame"
	"petiole/sync/internal/display"
)

// This file names the JetStream of the other end. Each end adds the names to the subjects that
// arrive, and strips them from those that leave, so a peer cannot speak under another name.

// hubDomain is the name under which an edge knows its hub, besides the hub's configured domain.
const hubDomain = "hub"

const domainTopic = "domain"

// maxDomain bounds the length of a domain's name, in bytes.
const maxDomain = 255

// domainNotice is an edge's wish or the hub's verdict. Each replaces the one before.
type domainNotice struct {
	Domain string `json:"domain,omitempty"` // the sender's configured domain

	Manage bool `json:"manage,omitempty"`  // from the edge
	HubAPI bool `json:"hub_api,omitempty"` // from the edge

	Name    string `json:"name,omitempty"`    // from the hub: the edge's name there
	Refused string `json:"refused,omitempty"` // from the hub: why the edge has no name
}

// domains is a link's state for JetStream. The link's work guards it.
type domains struct {
	own         string // this end's configured domain
	sent, heard domainNotice
	term        uint64 // at a hub, the time of the connection: the newest one wins
	subs        map[string]*broker.LeafSubscription
	claim       *nameClaim // nil unless an edge that was not invited wants a name
}

// domainPrefixes holds the prefixes that lead to the peer's JetStream. It is immutable.
type domainPrefixes struct {
	api []string // "$JS.D.API.", or a longer prefix if only a part of the API may be used
	ack string   // "$JS.ACK.D."; empty if the peer has no name
}

var noPrefixes domainPrefixes

func (l *Link) domainPrefixes() *domainPrefixes { return cmp.Or(l.prefixes.Load(), &noPrefixes) }

// validDomain reports whether a name may stand for a domain. It excludes the tokens that have
// another meaning after $JS or $JS.ACK.
func validDomain(name string) bool {
	return name != "" && len(name) <= maxDomain && plan.Token(name) == name &&
		!slices.Contains([]string{"_", "API", "ACK", "FC", "EVENT", "M", "S", "PUSH"}, name)
}

func (l *Link) onDomainNotice(data []byte) {
	var n domainNotice
	if err := json.Unmarshal(data, &n); err != nil {
		l.s.Cancel(frame.Errorf(frame.CodeProtocol, "a notice about JetStream domains is malformed"))
		return
	}
	l.work.Lock()
	defer l.work.Unlock()
	n.Name, n.Refused = display.Readable(n.Name), display.Readable(n.Refused)
	if l.id == nil && n.Refused != "" && n.Refused != l.domains.heard.Refused {
		l.log.Warn("the hub's clients cannot reach this edge's JetStream", "reason", n.Refused)
	}
	l.domains.heard = n
	l.refresh()
}

// applyDomains brings the broker and the peer in line with the settings and rights. The caller
// holds work, and the link has its leaf.
func (l *Link) applyDomains() {
	d := &l.domains
	var n domainNotice
	var names []string // of the peer
	var open []string  // see domainPrefixes.api
	if l.id == nil {
		s := l.Settings()
		if s.Manage || s.HubAPI {
			n = domainNotice{Domain: d.own, Manage: s.Manage, HubAPI: s.HubAPI}
		}
		names = slices.DeleteFunc(slices.Compact([]string{hubDomain, d.heard.Domain}), func(name string) bool {
			return name == d.own || !validDomain(name) || l.imported(name)
		})
		if s.HubAPI {
			open = apiPrefixes(names)
		} else if slices.Contains(names, hubDomain) {
			open = bucketWrites(s)
		}
	} else {
		if d.heard.HubAPI {
			n.Domain = d.own
		}
		if n.Name, n.Refused = l.nameEdge(); n.Name != "" {
			names = []string{n.Name}
			open = apiPrefixes(names)
		}
	}
	l.subscribeDomains(names, open)
	l.applyPushes()
	if n != d.sent {
		data, _ := json.Marshal(n) // cannot fail: only strings and booleans
		d.sent = n
		l.s.Notify(domainTopic, data)
	}
}

func apiPrefixes(names []string) (prefixes []string) {
	for _, name := range names {
		prefixes = append(prefixes, "$JS."+name+".API.")
	}
	return prefixes
}

// imported reports whether the account imports a service below the API prefix of that domain.
func (l *Link) imported(name string) bool { return l.account.Asks("$JS." + name + ".API.>") }

// subscribeDomains subscribes to the acknowledgements for the peer, and to the open parts of its API.
// A link that is away keeps only the former, so that requests get "no responders".
func (l *Link) subscribeDomains(names, open []string) {
	d := &l.domains
	if len(names) == 0 && len(d.subs) == 0 {
		return
	}
	p := domainPrefixes{api: open}
	var wanted []string
	if len(names) > 0 {
		// The number of tokens excludes the short acknowledgements of a local stream with that name.
		p.ack = ackPrefix + names[0] + "."
		wanted = append(wanted, p.ack+"*.*.*.*.*.*.*.*")
	}
	if !l.Away() {
		for _, prefix := range open {
			wanted = append(wanted, prefix+">")
		}
	}
	l.prefixes.Store(&p)
	subs := map[string]*broker.LeafSubscription{}
	for _, subj := range wanted {
		sub := d.subs[subj]
		switch { // the subjects are valid, so subscribing fails only if the link has ended
		case sub != nil:
		case l.account.Clustered(): // the edge's previous node may not have noticed yet that the edge is gone
			sub, _ = l.Leaf().SubscribeLeader(subj, "$JS."+names[0], d.term)
		default:
			sub, _ = l.Leaf().Subscribe(subj, "")
		}
		if sub != nil {
			subs[subj] = sub
		}
	}
	for subj, sub := range d.subs {
		if subs[subj] == nil {
			sub.Close()
		}
	}
	d.subs = subs
}

// nameEdge returns the domain of the edge at the hub, or the reason why it has none. Both are empty
// if the edge does not serve its JetStream.
func (l *Link) nameEdge() (name, refused string) {
	d, id := &l.domains, l.id
	name, remedy := plan.Token(id.Name), "invite the edge under another name"
	if !id.Invited() {
		name, remedy = cmp.Or(d.heard.Domain, name), "give the edge another `jetstream { domain }`"
	}
	switch {
	case !d.heard.Manage:
		l.releaseName()
		return "", ""
	case !validDomain(name):
		refused = "is reserved, or has characters other than letters, digits, - and _"
	case name == hubDomain, name == d.own:
		refused = "belongs to the hub"
	case l.imported(name):
		refused = "is the prefix of a service that the account imports"
	case id.Invited():
		return name, ""
	case l.hub.o.Invited(id.Account, plan.Token(id.Name)):
		refused, remedy = "is not given to an edge with the name of an invited edge", "give the edge another server_name"
	case l.hub.o.Invited(id.Account, name):
		refused = "belongs to an invited edge"
	case l.claimName(name):
		return name, ""
	default: // the claim stays, so that the edge gets the name when it is free
		return "", fmt.Sprintf("the domain %q belongs to another linked edge; %s", name, remedy)
	}
	l.releaseName()
	return "", fmt.Sprintf("the domain %.64q %s; %s", name, refused, remedy)
}

// nameClaim keeps two edges that chose their own names from having the same domain D. The holder
// subscribes to $JS.D.EDGE.ID, which all nodes see. Nothing is published there.
type nameClaim struct {
	name    string
	unwatch func()
	marker  *broker.LeafSubscription // nil while another edge holds the name
	rivals  map[string]struct{}      // the markers of other edges; guarded by the link's mu
}

// claimName reports whether the edge holds the name. It takes a name that is free. If two nodes do so
// at the same moment, the edge with the lower ID keeps it.
func (l *Link) claimName(name string) bool {
	prefix := "$JS." + name + ".EDGE."
	own, c := prefix+replyID(l.id.EdgeID), l.domains.claim
	if c == nil || c.name != name {
		l.releaseName()
		c = &nameClaim{name: name, rivals: map[string]struct{}{}}
		var err error
		if c.unwatch, err = l.Leaf().Watch(prefix+"*", func(in broker.Interest, present bool) {
			if in.Subject == own || in.Queue != "" || !strings.HasPrefix(in.Subject, prefix) || subject.HasWildcard(in.Subject) {
				return
			}
			l.mu.Lock()
			defer l.mu.Unlock()
			if delete(c.rivals, in.Subject); present {
				c.rivals[in.Subject] = struct{}{}
			}
			l.refreshSoon()
		}); err != nil {
			return false
		}
		l.domains.claim = c
	}
	yields := false
	l.mu.Lock()
	for rival := range c.rivals {
		yields = yields || c.marker == nil || rival < own
	}
	l.mu.Unlock()
	if yields {
		c.unmark()
	} else if c.marker == nil {
		c.marker, _ = l.Leaf().Subscribe(own, "") // fails only if the link has ended
	}
	return c.marker != nil
}

func (c *nameClaim) unmark() {
	if c.marker != nil {
		c.marker.Close()
		c.marker = nil
	}
}

func (l *Link) releaseName() {
	if c := l.domains.claim; c != nil {
		c.unwatch()
		c.unmark()
		l.domains.claim = nil
	}
}

// verdict returns the hub's latest word on the edge's name. The caller holds work.
func (l *Link) verdict() *domainNotice {
	if l.id == nil {
		return &l.domains.heard
	}
	return &l.domains.sent
}
