package hub

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"petiole/hub/change"
	"petiole/hub/devices"
	"petiole/internal/access/accounts"
	"petiole/internal/app"
	"petiole/internal/config"
	"petiole/internal/fleet/invite"
	"petiole/internal/fleet/plan"
	"petiole/internal/ops/admin"
	"petiole/sync/live/domain"
)

// InviteRequest is the request that `hub invite` and `hub edges replace` send to the running hub.
type InviteRequest struct {
	Name           string        `json:"name"`
	Count          int           `json:"count,omitempty"` // number of edges, named Name-1, Name-2 and so on; 0: one edge called Name
	Names          []invite.Name `json:"names,omitempty"` // a list of names, used instead of Name
	Replace        bool          `json:"replace,omitempty"`
	devices.Rights               // the edge's rights; if Replace is set, an empty field keeps the edge's current value
	Expected       *plan.Expect  `json:"expected,omitempty"` // for the exports in Rights, or without any for the edge
	Options        devices.Edit  `json:"options,omitzero"`   // the flags that were given, because Rights cannot tell false from absent
	Valid          time.Duration `json:"valid_ns"`
	URLs           []string      `json:"urls,omitempty"` // the hub's addresses; empty: the hub determines them
	Intent

	tokens  *tokenChooser                    // set by the hub
	by      admin.Caller                     // likewise
	review  devices.Review                   // likewise
	groupOf func(name string) *devices.Group // likewise; it returns nil if none matches
}

// Command returns the name of the admin command that takes i, and returns an [InviteResponse].
func (i *InviteRequest) Command() string {
	switch {
	case i.DryRun:
		return inviteDryRunCommand
	case i.Options.Beyond04(), i.Expected != nil && i.Expected.Days != "":
		return invite05Command
	case i.HasRule():
		return inviteReduceCommand
	case i.Expected != nil:
		return inviteExpectCommand
	case !i.ExportsOnly():
		return invitePlanCommand
	}
	return inviteCommand
}

// InviteResponse is the response to an invitation request.
type InviteResponse struct {
	URLs   []string     `json:"urls"`
	Guess  bool         `json:"urls_guessed"` // true if the URLs were taken from the machine's network interfaces, so edges may not be able to reach them
	Tokens []Invitation `json:"invitations"`

	Warnings []string       `json:"warnings,omitempty"`
	Harms    []devices.Harm `json:"harms,omitempty"`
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

// invite issues the requested invitations.
func (e edgeServer) invite(ctx context.Context, i *InviteRequest) (*InviteResponse, error) {
	if i.Count < 0 || i.Count > MaxInvited {
		return nil, usage("--count %d: accepted: 1 to %d", i.Count, MaxInvited)
	}
	if i.Valid <= 0 {
		return nil, usage("--expires %v: accepted: a duration such as 24h or 7d", i.Valid)
	}
	if err := checkPlaceholders(i.Rights, i.ExportsOnly()); err != nil {
		return nil, err
	}
	out := &InviteResponse{}
	var err error
	if out.URLs, out.Guess, err = e.urls(i.URLs); err != nil {
		return nil, err
	}
	if err := e.scope.Sync(ctx); err != nil {
		return nil, err
	}
	var nodes []string
	if len(i.URLs) == 0 { // add the other nodes' URLs, so that the edge can join while this node is down
		nodes = e.scope.URLs()
		for _, u := range nodes {
			if len(out.URLs) < 2*maxAddresses && !slices.Contains(out.URLs, u) {
				out.URLs = append(out.URLs, u)
			}
		}
	}
	i.tokens = e.newTokenChooser(i.Manage || mentions(i.Rights, "{name}"), i.ExportsOnly(), i.account(), append(slices.Clone(i.Names), invite.Name{Name: i.Name}))
	r := &review{edgeServer: e, Intent: i.Intent}
	i.by, i.review, i.groupOf = admin.CallerOf(ctx), r.judge(ctx.Err), e.groupFinder()
	var made []devices.Invited
	switch {
	case i.Replace:
		made, err = e.replace(i, out)
	case len(i.Names) > 0:
		made, err = e.inviteListed(ctx, i)
	default:
		made, err = e.inviteNew(ctx, i)
	}
	if err := withheldIsDone(err); err != nil {
		return nil, err
	}
	out.Warnings, out.Harms = append(out.Warnings, i.warnings(ctx, r)...), r.harms()
	if i.DryRun {
		out.Tokens, out.Plans = []Invitation{}, grantsOf(r.Updates)
		return out, nil
	}
	first := rand.N(max(len(nodes), 1))
	for k, m := range made {
		urls := out.URLs
		if len(nodes) > 1 { // an edge connects to the first URL that answers, so begin each token with a different node's URL to spread the edges over the nodes
			urls = beginWith(urls, nodes[(first+k)%len(nodes)])
		}
		t := invite.Token{URLs: urls, Pins: e.Pins(), Secret: m.Secret}
		out.Tokens = append(out.Tokens, Invitation{m.Name, t.String(), m.Expires, i.tokens.chosen[m.Name]})
	}
	e.node.Log.Info("edges invited", "name", cmp.Or(i.Name, made[0].Name), "count", len(made), "until", made[0].Expires.UTC().Format(time.DateTime+" MST"))
	return out, nil
}

// groupFinder returns a function that finds the stored group of a name, or nil.
func (e edgeServer) groupFinder() func(name string) *devices.Group {
	groups, all := e.invited.Fleet()
	indexOf := devices.GroupFinder(groups, all)
	return func(name string) *devices.Group {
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

// beginWith returns urls with the URL first at the front, where it is moved or inserted. The result
// has the same length as urls.
func beginWith(urls []string, first string) []string {
	others := slices.DeleteFunc(slices.Clone(urls), func(u string) bool { return u == first })
	return append([]string{first}, others...)[:len(urls)]
}

// request returns the request that makes the device registry invite a new edge. An edge that was
// revoked gets its former rights back, unless the invitation specifies others; see [devices.Edit.Readmit].
// A new edge without entries gets those of its group.
func (e edgeServer) request(i *InviteRequest, name string) (devices.Request, error) {
	r, err := i.tokens.expand(name, &devices.Rights{Account: i.account()}, i.expandRights)
	if d, unknown := e.invited.Device(name); unknown == nil && r.Empty() {
		account := cmp.Or(r.Account, d.Account)
		r = d.Rights
		r.Account = account
		i.Options.SetSwitches(&r)
	} else if unknown == nil && err == nil && !d.Revoked.IsZero() {
		r = i.Options.Readmit(d.Rights, r)
		err = checkReinvited(&d, &r.Plan)
	} else if g := i.groupOf(name); g != nil && i.Empty() {
		return i.fromGroup(name, g)
	}
	return i.request(name, r), err
}

// fromGroup returns the request that invites an edge as if the command had named the group's entries.
func (i *InviteRequest) fromGroup(name string, g *devices.Group) (devices.Request, error) {
	if i.Account != "" && i.account() != g.Account {
		return devices.Request{}, usage("the group of %q has another account: leave out --account, or name the edge's entries", name)
	}
	named := InviteRequest{Rights: g.Rights}
	r, err := i.tokens.forGroup(g, g.ExportsOnly()).expand(name, &devices.Rights{Account: g.Account}, named.expandRights)
	r.Prefix = r.FirstPrefix()
	i.Options.SetSwitches(&r)
	request := i.request(name, r)
	request.UniqueToken = !g.ExportsOnly() && mentions(g.Rights, "{name}")
	return request, err
}

func checkReinvited(d *devices.Device, next *plan.Plan) error {
	return app.Exit(app.ExitUsage, change.CheckReinvited(d, next))
}

// request completes an edge's rights, and returns the registry's request to invite that edge.
func (i *InviteRequest) request(name string, r devices.Rights) devices.Request {
	r.PermitExports()
	var streams []string
	if len(i.Exports) > 0 {
		streams = targets(r.Exports, name)
	}
	i.Options.SetExpect(&r, i.Expected, streams)
	if r.Account == accounts.Global {
		r.Account = ""
	}
	return devices.Request{By: i.by, Review: i.review, Name: name, Rights: r, Valid: i.Valid, UniqueToken: !i.ExportsOnly() && mentions(i.Rights, "{name}")}
}

func (e edgeServer) inviteNew(ctx context.Context, i *InviteRequest) ([]devices.Invited, error) {
	if err := devices.CheckName(i.Name); err != nil {
		return nil, app.Exit(app.ExitUsage, err)
	}
	checked := 0 // length of the last name whose rights were validated; one validation per length is enough, because such names differ only in digits
	request := func(name string) (devices.Request, error) {
		r, err := e.request(i, name)
		err = cmp.Or(err, ctx.Err()) // stop if the caller has disconnected: it would never receive the invitations, which would still reserve the edges' names
		if err == nil && (len(name) != checked || i.Empty()) {
			err = e.check(name, &r.Rights)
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
		return e.invited.InviteMany(i.Name, i.Count, request)
	}
	return e.invited.Invite(r)
}

// replace issues an invitation for a new device that takes the place of an existing edge. The new
// device inherits all rights that the request does not specify.
func (e edgeServer) replace(i *InviteRequest, out *InviteResponse) ([]devices.Invited, error) {
	d, err := e.device(i.Name)
	if err != nil {
		return nil, err
	}
	given, err := i.tokens.expand(i.Name, &d.Rights, i.expandRights)
	if err != nil {
		return nil, err
	}
	request := i.request(i.Name, i.Options.Succeed(d.Rights, given))
	for _, l := range i.Options.Leftovers(&d.Rights, &request.Rights) {
		out.Warnings = append(out.Warnings, fmt.Sprintf("%q still has %s; to move that to the new prefix, repeat the command with --%s '%s'", i.Name, l.HubSubject(), l.Direction(), l.Subject()))
	}
	if err := cmp.Or(e.check(i.Name, &request.Rights), checkReinvited(&d, &request.Plan)); err != nil {
		return nil, err
	}
	out.Warnings = append(out.Warnings, e.oldDeviceWarnings(&d)...)
	made, err := e.invited.Replace(request)
	return []devices.Invited{made}, err
}

// expandRights returns the rights for one edge, with {name} replaced by its name and {n} by its
// number.
func (i *InviteRequest) expandRights(name string) (devices.Rights, error) {
	expand := i.Expand
	if i.ExportsOnly() {
		expand = i.ExpandVerbatim
	}
	r, err := expand(name)
	return r, app.Exit(app.ExitUsage, err)
}

// CheckRights returns an error unless an edge can apply the plan in r. A plan is the configuration
// that the hub sends to an edge.
func CheckRights(r *devices.Rights) error {
	if _, err := config.ParseExports(r.Exports); err != nil {
		return usage("--export is not valid for an edge: %v", err)
	}
	for _, s := range r.Streams {
		if !config.ValidStreamName(strings.ReplaceAll(s, "*", "x")) {
			return usage("--streams %q: accepted: names of streams, in which * matches any characters, with commas between them", s)
		}
	}
	timed := *r
	timed.Changed = time.Unix(0, 1) // validate with a placeholder time, because the registry adds one later and it counts towards the plan's size
	return app.Exit(app.ExitUsage, timed.Validate())
}

// checkDomain returns an error unless the edge's name can be its JetStream domain.
func (e edgeServer) checkDomain(name string) error {
	if !domain.CanBeDomain(name, e.node.Engine.Domain()) {
		return usage("--manage needs the edge's name as a JetStream domain, but %q is reserved or belongs to the hub: invite the edge under another name", plan.Token(name))
	}
	return nil
}

// check validates the rights and the account of an edge that is to be invited.
func (e edgeServer) check(name string, r *devices.Rights) error {
	if err := cmp.Or(CheckRights(r), e.checkImportDeliveries(r)); err != nil {
		return err
	}
	if r.Manage {
		if err := e.checkDomain(r.TokenOf(name)); err != nil {
			return err
		}
	}
	if r.Empty() {
		return usage("which streams of the hub may %s fill? Name them with --streams, or what is to be sent with --export, --up, --down or --import, or apply a fleet file with a group for it", name)
	}
	return e.checkAccount(r.Account)
}

// checkAccount returns an error unless edges can use an account. The global one is "".
func (e edgeServer) checkAccount(given string) error {
	account := cmp.Or(given, accounts.Global)
	if given == "" && e.node.Config().Operator != nil {
		return usage("in operator mode every stream belongs to an account: give its public key with --account")
	}
	if !e.node.Engine.Serves(account) {
		e.node.FindAccount(account)
	}
	if !e.node.Engine.Serves(account) {
		return usage("--account %s: the hub has no account of that name with JetStream", account)
	}
	return nil
}

// device returns the record of an invited edge.
func (e edgeServer) device(name string) (devices.Device, error) {
	d, err := e.invited.Device(name)
	if err == nil {
		return d, nil
	}
	for _, c := range e.Status().Edges {
		if c.Name == name {
			return d, fmt.Errorf("edge %q was not invited, it logs in as %q, a user in the hub's configuration: change `edges { users }` there, and reload the hub", name, c.User)
		}
	}
	return d, err
}
