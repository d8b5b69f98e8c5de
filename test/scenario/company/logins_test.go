package company

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/commands/planning"
	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/logins"
	"petiole/internal/fleet/plan"
	"petiole/node/uplink"
)

var loginsKind = kind{"logins", "", func() activity { return &cashiers{listed: map[*machine][]string{}} }}

// cashierUser is the user that the fleet file gives each shop.
const cashierUser = "cashier"

// cashiers rotates the passwords of a planned user. A client with a listed password gets in, and no other does.
type cashiers struct {
	c       *company
	listed  map[*machine][]string // the names of the secrets that the hub has accepted, the oldest first
	secrets []string              // all so far
	clients []*cashier
}

// cashier is a client that stays connected.
type cashier struct {
	*client
	shop   *machine
	secret string
	since  time.Time
}

func (a *cashiers) verbs() []verb {
	return []verb{
		{"rotate-password", 5, "at=SHOP step=add|remove|remove force=no|no|yes", a.rotate},
		{"log-in", 3, "at=SHOP with=oldest|newest", a.logIn},
		{"log-out", 1, "at=SHOP", a.logOut},
		{"try-passwords", 2, "at=SHOP", func(args args) {
			if err := a.try(a.c.machine(args["at"])); errors.As(err, new(violation)) {
				a.c.report("logins", err)
			}
		}},
	}
}

func (a *cashiers) configure(c *company, _ args) {
	a.c = c
	for _, shop := range c.shops {
		shop.set(linkBlock, "clients", "clients: true")
	}
}

func (a *cashiers) open() {
	first := a.newSecret()
	for _, shop := range a.c.shops {
		a.give(shop, []string{first}, true)
	}
	a.c.insist("give the shops their users", a.check)
}

func (a *cashiers) newSecret() string {
	a.secrets = append(a.secrets, fmt.Sprint("secret", len(a.secrets)))
	return a.secrets[len(a.secrets)-1]
}

func keyOfSecret(name string) string { return strings.Repeat(name, 8) }

func passwordAt(shop, secret string) string {
	return must(logins.ParseSecret(keyOfSecret(secret))).Password(shop, cashierUser)
}

// give applies a fleet file that changes only the shop's passwords, and reports whether the hub has accepted it.
func (a *cashiers) give(shop *machine, secrets []string, force bool) (done bool) {
	apply := func() error {
		var view *planning.PlanView
		if err := a.c.hub().Do(planning.PlanCommand, shop.Name, &view); err != nil || view == nil {
			return errors.Join(errors.New("the hub shows no plan"), err)
		}
		group := registry.Group{Edges: []string{shop.Name}, Rights: view.Essence()}
		group.Clients = &logins.Set{Users: []logins.User{{Name: cashierUser, Passwords: secrets}}}
		req := planning.FleetRequest{Force: force, Overwrite: true, Yes: true}
		req.Groups, req.Secrets = []registry.Group{group}, map[string]string{}
		for _, name := range secrets {
			req.Secrets[name] = keyOfSecret(name)
		}
		var r planning.FleetResult
		err := a.c.hub().Do(planning.FleetApplyCommand, req, &r)
		done = r.Done
		return err
	}
	defer a.c.begin(replanned, shop)()
	a.c.sendEdit(planEdit{shop, apply})
	if done {
		force = true // after a restore of the hub, the shop is offline
		a.listed[shop], a.c.edits = secrets, append(a.c.edits, planEdit{shop, apply})
	}
	return done
}

func (a *cashiers) rotate(args args) {
	shop := a.c.machine(args["at"])
	listed := a.listed[shop]
	switch {
	case a.c.now(shop, revoked):
	case len(listed) == 1, len(listed) == 2 && args["step"] == "add":
		a.give(shop, append(slices.Clone(listed), a.newSecret()), false)
	default:
		guarded := !args.yes("force") && slices.ContainsFunc(a.clients, func(cl *cashier) bool { return a.surelyKnown(cl, shop, listed[0]) })
		if a.give(shop, listed[1:], args.yes("force")) && guarded {
			a.c.report("logins", hidden("the hub has removed %s at %s without --force, although a client uses it", listed[0], shop.Name))
		}
	}
}

// surelyKnown reports whether the hub must know that a connected client uses a shop's secret.
func (a *cashiers) surelyKnown(cl *cashier, shop *machine, secret string) bool {
	uses := cl.shop == shop && cl.secret == secret && cl.IsConnected()
	return uses && time.Since(cl.since) > recovery && !a.c.troubled(cl.since.Add(-recovery), time.Now(), a.c.ends(shop)...)
}

func (a *cashiers) logIn(args args) {
	shop := a.c.machine(args["at"])
	secret := a.listed[shop][0]
	if args["with"] == "newest" {
		secret = a.listed[shop][len(a.listed[shop])-1]
	}
	if cl, err := a.connect(shop, passwordAt(shop.Name, secret)); err == nil { // the shop may be off, or lack its plan
		a.clients = append(a.clients, &cashier{cl, shop, secret, time.Now()})
	}
}

func (a *cashiers) logOut(args args) {
	for _, cl := range a.clients {
		if cl.shop.Name == args["at"] {
			cl.Close()
		}
	}
}

func (a *cashiers) connect(shop *machine, password string) (*client, error) {
	return a.c.connect(shop, cashierUser, nats.UserInfo(cashierUser, password))
}

func (a *cashiers) admits(shop *machine, password string) bool {
	cl, err := a.connect(shop, password)
	if err == nil {
		cl.Close()
	}
	return err == nil
}

// try returns a [violation] if the shop admits a client that it must not. Other errors say what does not work yet.
func (a *cashiers) try(shop *machine) error {
	if !shop.running() {
		return fmt.Errorf("%s is off", shop.Name)
	}
	listed := a.listed[shop]
	for _, other := range []string{"", passwordAt("elsewhere", listed[0]), passwordAt("", listed[0])} {
		if a.admits(shop, other) {
			return leaked("%s admits the password %q, which is not its own", shop.Name, other)
		}
	}
	var r uplink.PlanReport
	if err := shop.Do(uplink.PlanCommand, nil, &r); err != nil {
		return err
	}
	if r.Plan == nil || r.Plan.Clients == nil || r.Latest.State != plan.Applied || !slices.Equal(r.Plan.Clients.Users[0].Passwords, listed) {
		return fmt.Errorf("%s does not have the passwords %v", shop.Name, listed)
	}
	time.Sleep(time.Second) // an expelled client learns of that
	for _, cl := range a.clients {
		if cl.shop == shop && !slices.Contains(listed, cl.secret) && cl.FlushTimeout(time.Second) == nil {
			return leaked("a client of %s is still connected with the removed %s", shop.Name, cl.secret)
		}
	}
	for _, secret := range slices.Backward(a.secrets) {
		switch got, want := a.admits(shop, passwordAt(shop.Name, secret)), slices.Contains(listed, secret); {
		case got && !want:
			return leaked("%s admits the removed %s", shop.Name, secret)
		case want && !got:
			return fmt.Errorf("%s refuses the listed %s", shop.Name, secret)
		}
	}
	return nil
}

func (a *cashiers) notice(*event)   {}
func (a *cashiers) waiting() string { return "" }
func (a *cashiers) finish()         {}

func (a *cashiers) check() (err error) {
	for _, shop := range a.c.shops {
		err = errors.Join(err, a.try(shop))
	}
	return err
}
