package domain

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/broker"
	"petiole/sync/frame"
	"petiole/sync/internal/display"
	"petiole/sync/live/traffic"
)

// This file decides under which domain name each end of the link knows the other end's JetStream.
// Each end itself adds that name to the subjects that arrive, and strips it from those that leave.
// So a peer cannot pose as another domain.

// hubDomain is the name under which an edge knows its hub, besides the hub's configured domain.
const hubDomain = "hub"

// Topic is the topic of the notices about domains.
const Topic = "domain"

// maxDomain bounds the length of a domain's name, in bytes.
const maxDomain = 255

// domainNotice is a message about JetStream domains. The edge says which access it wants, and the
// hub replies with the domain name that it has given the edge. Each notice replaces the sender's
// previous one.
type domainNotice struct {
	Domain string `json:"domain,omitempty"` // the sender's configured domain

	Manage bool `json:"manage,omitempty"`  // from the edge: the hub's clients may use the edge's JetStream API
	HubAPI bool `json:"hub_api,omitempty"` // from the edge: the edge's clients want to use the hub's JetStream API
	Writes bool `json:"writes,omitempty"`  // from the edge: it has imports, whose writes go to the hub

	Planned     bool `json:"planned,omitempty"`      // from an edge with Manage: only its plan sets that
	NoJetStream bool `json:"no_jetstream,omitempty"` // from an edge with Manage: the link's account has no JetStream

	// Publish is the edge's right to publish. The hub sends it if the edge has set Writes, so that
	// the edge can refuse a write while its client is still at hand.
	Publish *plan.Permission `json:"publish,omitempty"`

	Name    string `json:"name,omitempty"`    // from the hub: the domain name under which the hub's clients reach the edge
	Refused string `json:"refused,omitempty"` // from the hub: why the edge gets no domain name

	// NodesLost is how often the hub's node has lost another node. The hub sends it if the edge has
	// set HubAPI. The consumers of the edge's mirrors and sources may have ended with that node.
	NodesLost uint64 `json:"nodes_lost,omitempty"`
}

// domains holds a link's state concerning JetStream domains. The mutex Peer.work guards it.
type domains struct {
	own         string // this end's configured domain
	sent, heard domainNotice
	told        bool   // the edge has sent a notice on this connection
	term        uint64 // at a hub, when the edge connected; if two nodes subscribe for the same edge, the newer connection gets the messages
	subs        map[string]*broker.LeafSubscription
}

// domainPrefixes holds the prefixes of the subjects that are forwarded to the peer's JetStream. D
// in the comments below is the peer's domain name. The value is immutable.
type domainPrefixes struct {
	api []string // "$JS.D.API.", or a longer prefix if only a part of the API may be used
	ack string   // "$JS.ACK.D."; empty if the peer has no domain name
}

var noPrefixes domainPrefixes

func (p *Peer) domainPrefixes() *domainPrefixes { return cmp.Or(p.prefixes.Load(), &noPrefixes) }

// validDomain reports whether a name may stand for a domain. It excludes the tokens that have
// another meaning after $JS or $JS.ACK.
func validDomain(name string) bool {
	return name != "" && len(name) <= maxDomain && plan.Token(name) == name &&
		!slices.Contains([]string{"_", "API", "ACK", "FC", "EVENT", "M", "S", "PUSH"}, name)
}

// CanBeDomain reports whether an invited edge with that name can have a JetStream domain at a hub
// whose own domain is own.
func CanBeDomain(name, own string) bool {
	token := plan.Token(name)
	return validDomain(token) && token != hubDomain && token != own
}

// OnNotice takes a notice of [Topic]. The link must be refreshed afterwards.
func (p *Peer) OnNotice(data []byte) error {
	var n domainNotice
	if err := json.Unmarshal(data, &n); err != nil {
		return frame.Errorf(frame.CodeProtocol, "a notice about JetStream domains is malformed")
	}
	p.work.Lock()
	defer p.work.Unlock()
	n.Name, n.Refused = display.Readable(n.Name), display.Readable(n.Refused)
	if p.id == nil && n.Refused != "" && n.Refused != p.domains.heard.Refused {
		p.edge.Log.Warn("the hub's clients cannot reach this edge's JetStream", "reason", n.Refused)
	}
	p.nameless.Store(n.Refused != "")
	p.domains.heard, p.domains.told = n, p.domains.told || p.id != nil
	return nil
}

// Apply updates the broker's subscriptions for the peer's JetStream to match the settings
// and rights, and notifies the peer of changes. The link must be
// registered with the broker.
func (p *Peer) Apply() {
	p.work.Lock()
	defer p.work.Unlock()
	d := &p.domains
	var n domainNotice
	var names []string // the domain names of the peer
	var open []string  // the prefixes of the peer's API that this end's clients may use
	if p.id == nil {
		s := p.link.Settings()
		if s.Manage || s.HubAPI {
			n = domainNotice{Domain: d.own, Manage: s.Manage, Planned: s.PlannedManage, HubAPI: s.HubAPI}
		}
		n.NoJetStream = s.Manage && p.edge.Serves != nil && !p.edge.Serves(p.account.Name())
		n.Writes = len(s.Imports) > 0
		p.publishRight.Store(d.heard.Publish)
		names = slices.DeleteFunc(slices.Compact([]string{hubDomain, d.heard.Domain}), func(name string) bool {
			return name == d.own || !validDomain(name) || p.imported(name)
		})
		if s.HubAPI {
			open = apiPrefixes(names)
		} else if slices.Contains(names, hubDomain) {
			open = BucketWrites(s)
		}
	} else {
		if d.heard.HubAPI {
			n.Domain, n.NodesLost = d.own, p.hub.nodesLost.Load()
		}
		if d.heard.Writes {
			n.Publish = &p.id.Rights().Publish
		}
		n.Name, n.Refused = p.nameEdge()
		if n.Name != "" {
			names = []string{n.Name}
			open = apiPrefixes(names)
		} else if p.id.Invited() && p.domainPrefixes().ack != "" && (n.Refused == "" || p.manageWithdrawn()) {
			names = []string{p.id.Token()} // manage has ended, but deliveries may be under way or unacknowledged
		}
	}
	p.subscribeDomains(names, open)
	if before := d.sent; !reflect.DeepEqual(n, before) || p.id == nil && !d.told {
		data, _ := json.Marshal(n) // cannot fail: only strings and booleans
		d.sent, d.told = n, d.told || p.id == nil
		p.s.Notify(Topic, data)
		if n.Manage && !before.Manage { // the hub puts the domain into a delivery's reply subject
			p.interest.OrderAfterNotices()
		}
	}
	p.applyPushes()
}

func apiPrefixOf(domain string) string { return "$JS." + domain + ".API." }

func apiPrefixes(names []string) (prefixes []string) {
	for _, name := range names {
		prefixes = append(prefixes, apiPrefixOf(name))
	}
	return prefixes
}

// imported reports whether the account imports a service below the API prefix of that domain.
func (p *Peer) imported(name string) bool { return p.account.Asks(apiPrefixOf(name) + ">") }

// yieldsToRemote reports whether an edge leaves the request to, which has that API prefix, to a nats-server
// with the same domain. Otherwise both would carry it out. A write to an import always goes to the hub.
func (p *Peer) yieldsToRemote(prefix string, to []byte) bool {
	return p.account.LeafNodeServes(prefix) && !slices.ContainsFunc(BucketWrites(p.link.Settings()), func(bucket string) bool { return traffic.HasPrefix(to, bucket) })
}

// whyNoHubAPI returns why an edge's clients reach the hub's JetStream under no name despite `hub_api`, or "".
func (p *Peer) whyNoHubAPI() string {
	open := p.domainPrefixes().api
	if p.id != nil || !p.link.Settings().HubAPI || len(open) == 0 || slices.ContainsFunc(open, func(prefix string) bool { return !p.account.LeafNodeServes(prefix) }) {
		return ""
	}
	return RefusedShared
}

// subscribeDomains subscribes in the local broker to the acknowledgements for the peer's consumers,
// and to the API prefixes in open. While the peer does not answer, it drops the API subscriptions,
// so that requests get "no responders".
func (p *Peer) subscribeDomains(names, open []string) {
	d := &p.domains
	if len(names) == 0 && len(d.subs) == 0 {
		return
	}
	prefixes := domainPrefixes{api: open}
	var wanted []string
	if len(names) > 0 {
		// Match an exact number of tokens, so that the subscription does not catch the
		// acknowledgements of a local stream that has the same name as the domain.
		prefixes.ack = ackPrefix + names[0] + "."
		wanted = append(wanted, prefixes.ack+"*.*.*.*.*.*.*.*")
	}
	if !p.link.Away() {
		for _, prefix := range open {
			wanted = append(wanted, prefix+">")
		}
	}
	// Mirrors and sources reconnect when the subscriptions below an API prefix change. The edge's
	// previous node may hold the prefix for another minute, so each connection adds a subject of its own.
	if p.account.Clustered() && len(open) > 0 && !p.link.Away() {
		wanted = append(wanted, fmt.Sprint(open[0], "CONSUMER.LINK.", d.term))
	}
	// For the same reason, an edge changes a subject whenever its hub has lost a node.
	if lost := d.heard.NodesLost; p.id == nil && lost > 0 && p.link.Settings().HubAPI && !p.link.Away() {
		for _, prefix := range open {
			wanted = append(wanted, fmt.Sprint(prefix, "CONSUMER.LINK.", lost))
		}
	}
	p.prefixes.Store(&prefixes)
	subs := map[string]*broker.LeafSubscription{}
	for _, subj := range wanted {
		sub := d.subs[subj]
		switch { // the subjects are valid, so subscribing fails only if the link has ended
		case sub != nil:
		case p.account.Clustered(): // the newest connection must win, because the edge's previous node may not have noticed yet that the edge has left
			sub, _ = p.link.Leaf().SubscribeLeader(subj, "$JS."+names[0], d.term)
		default:
			sub, _ = p.link.Leaf().Subscribe(subj, "")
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

// nameEdge returns the edge's JetStream domain name at the hub, or the reason why it gets none.
// Both are empty if the edge does not let the hub's clients use its JetStream. An edge that was not
// invited chooses the name itself, so it needs the right to the requests for that domain.
func (p *Peer) nameEdge() (name, refused string) {
	d, id := &p.domains, p.id
	name, remedy := id.Token(), "invite the edge under another name"
	if !id.Invited() {
		name, remedy = cmp.Or(d.heard.Domain, name), "give the edge another `jetstream { domain }`"
	}
	wanted := ""
	switch {
	case !d.heard.Manage:
		p.link.ClaimDomain("")
		return "", ""
	case p.manageWithdrawn():
		refused, remedy = "needs `manage`", ApplyPlan(p.id.Site)
	case !validDomain(name):
		refused = "is reserved, or has characters other than letters, digits, - and _"
	case name == hubDomain, name == d.own:
		refused = "belongs to the hub"
	case p.imported(name):
		refused = "is the prefix of a service that the account imports"
	case id.Invited() && p.hub.SharesToken(id.Account, id.Name):
		refused = "would also belong to another invited edge"
	case id.Invited():
		if !id.Rights().Manage {
			wanted = name
		}
		p.link.ClaimDomain(wanted) // only a namesake in another cluster can win, and each keeps its cluster's requests
		return name, ""
	case p.hub.Invited(id.Account, name): // the claim cannot win; it shows the conflict
		wanted, refused = name, "belongs to an invited edge"
		if name == id.Token() {
			remedy = "give the edge another server_name"
		}
	case p.hub.Invited(id.Account, id.Token()):
		refused, remedy = "is not given to an edge with the name of an invited edge", "give the edge another server_name"
	case !id.Rights().MaySubscribe(apiPrefixOf(name)+">", ""):
		refused, remedy = fmt.Sprintf("needs the right to subscribe to %q", apiPrefixOf(name)+">"), p.LoginRemedy()
	default:
		wanted = name
	}
	rival := p.link.ClaimDomain(wanted)
	if refused == "" && rival != "" {
		refused = "belongs to " + rival
	}
	if refused == "" {
		return name, ""
	}
	return "", fmt.Sprintf("the domain %.64q %s; %s", name, refused, remedy)
}

// manageWithdrawn reports whether the edge has `manage` from a plan that the hub has replaced. The caller
// holds p.work.
func (p *Peer) manageWithdrawn() bool { return p.domains.heard.Planned && !p.id.Rights().Manage }

// managed reports whether the hub's clients may use an edge's JetStream. That ends with the setting, and
// with the edge's domain at the hub.
func (p *Peer) managed() bool { return p.link.Settings().Manage && !p.nameless.Load() }

// verdict returns the hub's latest notice about the edge's domain name. The caller holds p.work.
func (p *Peer) verdict() *domainNotice {
	if p.id == nil {
		return &p.domains.heard
	}
	return &p.domains.sent
}

// BucketWrites returns the subject prefixes on which clients write to the imported buckets.
func BucketWrites(s *plan.Settings) (prefixes []string) {
	for _, im := range s.Imports {
		if bucket, ok := strings.CutPrefix(im.Name(), plan.BucketPrefix); ok {
			prefixes = append(prefixes, api.HubAPIPrefix+".$KV."+bucket+".")
		}
	}
	return prefixes
}

// ApplyPlan returns the advice for an edge that uses what its plan has withdrawn.
func ApplyPlan(site bool) string {
	return fmt.Sprintf("the hub's plan has withdrawn that, and the edge has not applied it: see `%s plan`, and `%[1]s plan accept` if it waits", health.Program(site))
}

// LoginRemedy returns advice on how to give a right to an edge that was not invited.
func (p *Peer) LoginRemedy() string {
	switch {
	case p.hub.Invited(p.id.Account, p.id.Token()):
		return fmt.Sprintf("the name %q belongs to an invited edge, so this one has no rights; give it another server_name", p.id.Token())
	case p.id.Grant() == nil:
		return "add it to the permissions of this user in the hub's `edges { users }`"
	case p.id.Rights().IsZero():
		return "set `edges { jwt_rights: true }` at the hub, so that the permissions in the user's JWT apply"
	}
	return "permit it in the user's JWT, and run `edge reload` after replacing the edge's credentials"
}
