package planning

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"petiole/hub/fleet/commands"
	"petiole/hub/fleet/registry"
	"petiole/internal/config"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/accounts"
	"petiole/node"
	"petiole/sync/live/domain"
)

// CheckRights returns an error unless an edge can apply the plan in r. A plan is the configuration
// that the hub sends to an edge.
func CheckRights(r *registry.Rights) error {
	if _, err := config.ParseExports(r.Exports); err != nil {
		return commands.Usage("--export is not valid for an edge: %v", err)
	}
	for _, s := range r.Streams {
		if !config.ValidStreamName(strings.ReplaceAll(s, "*", "x")) {
			return commands.Usage("--streams %q: accepted: names of streams, in which * matches any characters, with commas between them", s)
		}
	}
	timed := *r
	timed.Changed = time.Unix(0, 1) // validate with a placeholder time, because the registry adds one later and it counts towards the plan's size
	return node.Exit(node.ExitUsage, timed.Validate())
}

// check validates the rights and the account of an edge that is to be invited.
func (p *Planner) check(name string, r *registry.Rights) error {
	if err := cmp.Or(CheckRights(r), p.checkImportDeliveries(r), p.checkLive(&registry.Rights{}, r)); err != nil {
		return err
	}
	if r.Manage {
		if err := p.checkDomain(r.TokenOf(name)); err != nil {
			return err
		}
	}
	if r.Empty() {
		return commands.Usage("which streams of the hub may %s fill? Name them with --streams, or what is to be sent with --export, --up, --down or --import, or apply a fleet file with a group for it", name)
	}
	return p.checkAccount(r.Account)
}

// checkNext returns an error unless a target can have these rights.
func (p *Planner) checkNext(t *registry.Target, next *registry.Rights) error {
	err := cmp.Or(CheckRights(next), p.checkImportDeliveries(next), p.checkLive(&t.Rights, next), p.checkOrders(t, next))
	if err != nil || !next.Manage || t.Manage {
		return err
	}
	return p.checkDomain(next.TokenOf(t.Name))
}

// checkLive refuses a live entry that would not be in effect, because the hub delivers its subjects. It lets one pass
// that was not in effect before, so that an old mistake blocks no other change.
func (p *Planner) checkLive(before, next *registry.Rights) error {
	if p.Node == nil { // a file is checked without a hub
		return nil
	}
	delivers := func(stream, pattern string) bool {
		return p.Node.Config().Deliver.Overlaps(next.Account, stream, pattern)
	}
	for _, l := range next.Live {
		err := l.CheckDelivered(plan.WithUnreduced(next.Exports), delivers)
		had := slices.ContainsFunc(before.Live, func(b plan.Live) bool { return b.HubSubject() == l.HubSubject() })
		if err != nil && (!had || l.CheckDelivered(plan.WithUnreduced(before.Exports), delivers) == nil) {
			return commands.Usage("the live entry %q: %v", l.String(), err)
		}
	}
	return nil
}

// checkOrders refuses a new entry of orders that is meant for an edge, if the target is a site, and the reverse.
func (p *Planner) checkOrders(t *registry.Target, next *registry.Rights) error {
	d, err := p.Registry.Device(t.Name)
	if joined := err == nil && d.Key == t.Key && t.Key != ""; !joined {
		return nil
	}
	for _, im := range next.OrderImports() {
		had := slices.ContainsFunc(t.OrderImports(), func(b plan.Import) bool { return b.Stream == im.Stream && b.Orders.To == im.Orders.To })
		switch {
		case had:
		case d.Site && !im.PassesOrders():
			return commands.Usage("%s is a site, which passes the orders from %s on to its edges: give it a group whose entry has no `to`", t.Name, im.From())
		case !d.Site && im.PassesOrders():
			return commands.Usage("%s is no site, so its orders from %s need `to`, such as \"cmd.{user}.>\"", t.Name, im.From())
		}
	}
	return nil
}

// checkDomain returns an error unless the edge's name can be its JetStream domain.
func (p *Planner) checkDomain(name string) error {
	if !domain.CanBeDomain(name, p.Engine.Domain()) {
		return commands.Usage("--manage needs the edge's name as a JetStream domain, but %q is reserved or belongs to the hub: invite the edge under another name", plan.Token(name))
	}
	return nil
}

// checkAccount returns an error unless edges can use an account. The global one is "".
func (p *Planner) checkAccount(given string) error {
	account := cmp.Or(given, accounts.Global)
	if given == "" && p.Node.Config().Operator != nil {
		return commands.Usage("in operator mode every stream belongs to an account: give its public key with --account")
	}
	if !p.Engine.Serves(account) {
		p.Node.FindAccount(account)
	}
	if !p.Engine.Serves(account) {
		return commands.Usage("--account %s: the hub has no account of that name with JetStream", account)
	}
	return nil
}

// checkImportDeliveries refuses the imports of a plan that the edge would not deliver.
func (p *Planner) checkImportDeliveries(r *registry.Rights) error {
	for _, im := range r.Imports {
		if typo := config.FilterTypo(im); im.Deliver && typo != nil {
			return commands.Usage("the import of %s would deliver nothing: %s; %s", im.Stream, typo.What(), typo.Remedy())
		}
		if !im.Deliver {
			continue
		}
		stream, known := p.Streams.Outline(cmp.Or(r.Account, accounts.Global), im.Stream)
		if !known {
			continue
		}
		if stream.Memory {
			return commands.Usage("the memory stream %s loses its messages at a restart, so it cannot be delivered; create it with file storage", im.Stream)
		}
		if err := im.CheckDelivery(stream.Subjects, r.Live); err != nil {
			return commands.Usage("%v", err)
		}
	}
	return nil
}
