package planning

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"petiole/hub/fleet/change"
	"petiole/hub/fleet/commands"
	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/invite"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/accounts"
	"petiole/node"
	"petiole/node/ops/admin"
)

// InviteRequest is the request that `hub invite` and `hub edges replace` send to the running hub.
type InviteRequest struct {
	Name            string        `json:"name"`
	Count           int           `json:"count,omitempty"` // number of edges, named Name-1, Name-2 and so on; 0: one edge called Name
	Names           []invite.Name `json:"names,omitempty"` // a list of names, used instead of Name
	Replace         bool          `json:"replace,omitempty"`
	Collect         bool          `json:"collect,omitempty"` // with Replace, as in [registry.Retirement]
	Close           string        `json:"close,omitempty"`   // with Replace, the reason of a [registry.DeviceSignOff]
	registry.Rights               // the edge's rights; if Replace is set, an empty field keeps the edge's current value
	Expected        *plan.Expect  `json:"expected,omitempty"` // for the exports in Rights, or without any for the edge
	Options         registry.Edit `json:"options,omitzero"`   // the flags that were given, because Rights cannot tell false from absent
	Valid           time.Duration `json:"valid_ns"`
	URLs            []string      `json:"urls,omitempty"` // the hub's addresses; empty: the hub determines them
	Intent

	tokens  *tokenChooser                     // set by the hub
	by      admin.Caller                      // likewise
	review  registry.Review                   // likewise
	groupOf func(name string) *registry.Group // likewise; it returns nil if none matches
}

// Command returns the name of the admin command that takes i, and returns an [InviteResponse].
func (i *InviteRequest) Command() string {
	if i.DryRun {
		return inviteDryRunCommand
	}
	return inviteCommand
}

// InviteResponse is the response to an invitation request.
type InviteResponse struct {
	URLs   []string     `json:"urls"`
	Guess  bool         `json:"urls_guessed"` // true if the URLs were taken from the machine's network interfaces, so edges may not be able to reach them
	Tokens []Invitation `json:"invitations"`

	Warnings     []string               `json:"warnings,omitempty"`
	RiskyChanges []registry.RiskyChange `json:"harms,omitempty"`
	// ClosedFrom is where the time begins that a replacement has signed for, or zero.
	ClosedFrom time.Time `json:"closed_from,omitzero"`
	// Plans says what a dry run would grant.
	Plans []change.Summary `json:"plans,omitempty"`
}

// Invitation describes one issued invitation.
type Invitation struct {
	Name      string    `json:"name"`
	Token     string    `json:"token"`
	Expires   time.Time `json:"expires"`
	NameToken string    `json:"name_token,omitempty"` // what {name} stands for, if that is not the name
}

// MaxInvited is the maximum number of edges in one request.
const MaxInvited = invite.MaxNames

// maxURLs limits the addresses to which the other nodes fill up a token.
const maxURLs = 6

// invite issues the requested invitations.
func (p *Planner) invite(ctx context.Context, i *InviteRequest) (*InviteResponse, error) {
	if i.Count < 0 || i.Count > MaxInvited {
		return nil, commands.Usage("--count %d: accepted: 1 to %d", i.Count, MaxInvited)
	}
	if i.Valid <= 0 {
		return nil, commands.Usage("--expires %v: accepted: a duration such as 24h or 7d", i.Valid)
	}
	if err := checkPlaceholders(i.Rights, i.ExportsOnly()); err != nil {
		return nil, err
	}
	out := &InviteResponse{}
	var err error
	if out.URLs, out.Guess, err = p.URLs(i.URLs); err != nil {
		return nil, err
	}
	if err := p.Scope.Sync(ctx); err != nil {
		return nil, err
	}
	var nodes []string
	if len(i.URLs) == 0 { // add the other nodes' URLs, so that the edge can join while this node is down
		nodes = p.Scope.URLs()
		for _, u := range nodes {
			if len(out.URLs) < maxURLs && !slices.Contains(out.URLs, u) {
				out.URLs = append(out.URLs, u)
			}
		}
	}
	i.tokens = p.newTokenChooser(i.Manage || mentions(i.Rights, "{name}"), i.ExportsOnly(), i.account(), append(slices.Clone(i.Names), invite.Name{Name: i.Name}))
	r := &review{Planner: p, given: i.Rights, Intent: i.Intent}
	i.by, i.review, i.groupOf = admin.CallerOf(ctx), r.judge(func() error { return cmp.Or(ctx.Err(), r.refuseRiskyChanges()) }), p.groupFinder()
	if err := p.checkReadmitted(ctx, i, out); err != nil {
		return nil, err
	}
	var made []registry.Invited
	switch {
	case i.Replace:
		made, err = p.replace(ctx, i, out)
	case len(i.Names) > 0:
		made, err = p.inviteListed(ctx, i)
	default:
		made, err = p.inviteNew(ctx, i)
	}
	if err := withheldIsDone(err); err != nil {
		return nil, err
	}
	out.Warnings, out.RiskyChanges = append(out.Warnings, i.warnings(ctx, r)...), r.riskyChanges()
	if i.DryRun {
		out.Tokens, out.Plans = []Invitation{}, grantsOf(r.Updates)
		return out, nil
	}
	first := rand.N(max(len(nodes), 1))
	for k, m := range made {
		urls := out.URLs
		if len(nodes) > 1 { // an edge connects to the first URL that answers, so begin each token with a different node's URL to spread the edges over the nodes
			urls = invite.BeginWith(urls, nodes[(first+k)%len(nodes)])
		}
		t := invite.Token{URLs: urls, Pins: p.Link.Pins(), Secret: m.Secret}
		out.Tokens = append(out.Tokens, Invitation{m.Name, t.String(), m.Expires, i.tokens.chosen[m.Name]})
	}
	p.Log.Info("edges invited", "name", cmp.Or(i.Name, made[0].Name), "count", len(made), "until", made[0].Expires.UTC().Format(time.DateTime+" MST"))
	return out, nil
}

// groupFinder returns a function that finds the stored group of a name, or nil.
func (p *Planner) groupFinder() func(name string) *registry.Group {
	groups, all := p.Registry.Fleet()
	indexOf := registry.GroupFinder(groups, all)
	return func(name string) *registry.Group {
		if i := indexOf(name); i >= 0 {
			return &groups[i]
		}
		return nil
	}
}

// account returns the invitation's account as the registry stores it.
func (i *InviteRequest) account() string {
	if i.Account == accounts.Global {
		return ""
	}
	return i.Account
}

// request returns the request that makes the device registry invite a new edge. An edge that was
// revoked gets its former rights back, unless the invitation specifies others; see [registry.Edit.Readmit].
// A new edge without entries gets those of its group.
func (p *Planner) request(i *InviteRequest, name string) (registry.Request, error) {
	r, err := i.tokens.expand(name, &registry.Rights{Account: i.account()}, i.expandRights)
	d, unknown := p.Registry.Device(name)
	var inherited registry.Rights
	var fromGroup bool
	if unknown == nil {
		inherited, fromGroup = p.inherited(i, &d)
	}
	if !d.Revoked.IsZero() && err == nil {
		err = p.checkOutdatedUsers(i, &d)
	}
	if unknown == nil && r.Empty() {
		account := cmp.Or(r.Account, d.Account)
		r = inherited
		r.Account = account
		i.Options.SetSwitches(&r)
	} else if unknown == nil && err == nil && !d.Revoked.IsZero() {
		r = i.Options.Readmit(inherited, r)
		err = checkReinvited(&d, &r.Plan)
	} else if g := i.groupOf(name); g != nil && i.Empty() {
		return i.fromGroup(name, g)
	}
	request := i.request(name, r)
	request.UniqueToken = request.UniqueToken || (fromGroup && needsUniqueToken(i.groupOf(name)))
	return request, err
}

// needsUniqueToken is [registry.Request.UniqueToken] for the rights of a group.
func needsUniqueToken(g *registry.Group) bool {
	return !g.ExportsOnly() && mentions(g.Rights, "{name}")
}

// fromGroup returns the request that invites an edge as if the command had named the group's entries.
func (i *InviteRequest) fromGroup(name string, g *registry.Group) (registry.Request, error) {
	if i.Account != "" && i.account() != g.Account {
		return registry.Request{}, commands.Usage("the group of %q has another account: leave out --account, or name the edge's entries", name)
	}
	named := InviteRequest{Rights: g.Rights}
	r, err := i.tokens.forGroup(g, g.ExportsOnly()).expand(name, &registry.Rights{Account: g.Account}, named.expandRights)
	r.Prefix = r.FirstPrefix()
	i.Options.SetSwitches(&r)
	request := i.request(name, r)
	request.UniqueToken = needsUniqueToken(g)
	return request, err
}

func checkReinvited(d *registry.Device, next *plan.Plan) error {
	return node.Exit(node.ExitUsage, change.CheckReinvited(d, next))
}

// request completes an edge's rights, and returns the registry's request to invite that edge.
func (i *InviteRequest) request(name string, r registry.Rights) registry.Request {
	r.PermitExports()
	var streams []string
	if len(i.Exports) > 0 {
		streams = targets(r.WithoutOrders().Exports, name)
	}
	i.Options.SetExpect(&r, i.Expected, streams)
	if r.Account == accounts.Global {
		r.Account = ""
	}
	return registry.Request{By: i.by, Review: i.review, Name: name, Rights: r, Valid: i.Valid, UniqueToken: !i.ExportsOnly() && mentions(i.Rights, "{name}")}
}

func (p *Planner) inviteNew(ctx context.Context, i *InviteRequest) ([]registry.Invited, error) {
	if err := registry.CheckName(i.Name); err != nil {
		return nil, node.Exit(node.ExitUsage, err)
	}
	checked := 0 // length of the last name whose rights were validated; one validation per length is enough, because such names differ only in digits
	request := func(name string) (registry.Request, error) {
		r, err := p.request(i, name)
		err = cmp.Or(err, ctx.Err()) // stop if the caller has disconnected: it would never receive the invitations, which would still reserve the edges' names
		if err == nil && (len(name) != checked || i.Empty()) {
			err = p.check(name, &r.Rights)
			checked = len(name)
		}
		return r, err
	}
	first := i.Name
	if i.Count > 0 {
		first += "-1"
	}
	r, err := request(first) // build the first request before the registry is locked, because validating it may have to fetch the account
	switch {
	case err != nil:
		return nil, err
	case i.Count > 0:
		return p.Registry.InviteMany(i.Name, i.Count, request)
	}
	return p.Registry.Invite(r)
}

// replace issues an invitation for a new device that takes the place of an existing edge. The new
// device inherits all rights that the request does not specify.
func (p *Planner) replace(ctx context.Context, i *InviteRequest, out *InviteResponse) ([]registry.Invited, error) {
	d, err := commands.Device(p.Registry, p.Link, i.Name)
	if err != nil {
		return nil, err
	}
	inherited, fromGroup := p.inherited(i, &d)
	given, err := i.tokens.expand(i.Name, &inherited, i.expandRights)
	if err != nil {
		return nil, err
	}
	request := i.request(i.Name, i.Options.Succeed(inherited, given))
	request.UniqueToken = request.UniqueToken || (fromGroup && needsUniqueToken(i.groupOf(i.Name)))
	for _, l := range i.Options.Leftovers(&inherited, &request.Rights) {
		out.Warnings = append(out.Warnings, fmt.Sprintf("%q still has %s; to move that to the new prefix, repeat the command with --%s '%s'", i.Name, l.HubSubject(), l.Direction(), l.Subject()))
	}
	if err := cmp.Or(p.check(i.Name, &request.Rights), checkReinvited(&d, &request.Plan)); err != nil {
		return nil, err
	}
	if err := p.checkOutdatedUsers(i, &d); err != nil {
		return nil, err
	}
	request.Retirement.Collect = i.Collect
	if i.Close != "" {
		if request.Retirement.SignOff, out.ClosedFrom, err = commands.SignOffDevice(ctx, p.Scope, &d, i.Close); err != nil {
			return nil, err
		}
	}
	fetched, err := p.checkSuccession(ctx, i, &d)
	if err != nil {
		return nil, err
	}
	out.Warnings = append(out.Warnings, fetched...)
	old := p.reportOf(&d)
	request.Unlinked = old.Seen.IsZero()
	out.Warnings = append(out.Warnings, slices.Concat(i.backlogWarnings(&d, old), p.oldDeviceWarnings(&d, old))...)
	out.Warnings = append(out.Warnings, p.removedValueWarnings(&request)...)
	made, err := p.Registry.Replace(request)
	return []registry.Invited{made}, err
}

// expandRights returns the rights for one edge, with {name} replaced by its name and {n} by its
// number.
func (i *InviteRequest) expandRights(name string) (registry.Rights, error) {
	expand := i.Expand
	if i.ExportsOnly() {
		expand = i.ExpandVerbatim
	}
	r, err := expand(name)
	return r, node.Exit(node.ExitUsage, err)
}
