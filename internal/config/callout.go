package config

import (
	"fmt"
	"slices"

	"petiole/internal/nats/access/accounts"

	"github.com/nats-io/nkeys"
)

// Callout configures auth callout: a service authenticates all clients except those in Users.
type Callout struct {
	Issuer  string   // public account nkey that signs the service's answers
	Account string   // the account that the service connects to
	Users   []string // auth_users, by name or nkey: the service's own logins
	XKey    string   // public key for encrypting requests; empty: no encryption
	// Accounts lists the accounts whose configured users the service also authenticates; empty:
	// all. The service always authenticates unknown users.
	Accounts []string // allowed_accounts
}

// calloutKey decodes auth_callout. checkCallout validates the names in it after the whole file has
// been read.
func calloutKey(to **Callout) func(*decoder, value, string) {
	return func(d *decoder, v value, _ string) {
		o := &Callout{Account: accounts.Global}
		before := len(d.problems)
		d.block(v, []key{
			{names: []string{"issuer"}, accepts: "the public account nkey (A...) that signs the service's answers", set: publicKey(&o.Issuer, nkeys.IsValidPublicAccountKey)},
			{names: []string{"account", "acc"}, accepts: "the name of the account that the service listens in", set: loginKey(&o.Account)},
			{names: []string{"auth_users", "users"}, accepts: "a list of users, by name or nkey, that the service logs in as", set: stringsKey(&o.Users, nil)},
			{names: []string{"xkey", "key"}, accepts: "the service's public xkey (X...)", set: publicKey(&o.XKey, nkeys.IsValidPublicCurveKey)},
			{names: []string{"allowed_accounts"}, accepts: "a list of accounts", set: restricting(stringsKey(&o.Accounts, nil), "lets the service authenticate the users of every account")},
		})
		switch {
		case len(d.problems) > before:
			return
		case o.Issuer == "":
			d.fail(v, "issuer is missing", "", "add the public account nkey that signs the service's answers; \"nk -gen account -pubout\" makes one")
		case len(o.Users) == 0:
			d.fail(v, "auth_users is missing, so the service could not log in", "", "name the user that the service logs in as")
		default:
			*to = o
		}
	}
}

// publicKey returns a function that decodes and stores a public nkey. The function valid checks
// that the nkey is of the right kind.
func publicKey(to *string, valid func(string) bool) func(*decoder, value, string) {
	return func(d *decoder, v value, accepts string) {
		s, ok := v.raw.(string)
		if !ok || !valid(s) {
			d.wrong(v, accepts)
			return
		}
		if algorithm := nkeys.Algorithm(s); algorithm.IsPostQuantum() {
			d.fail(v, "a callout cannot use "+algorithm.String(), "", "make the issuer with Ed25519, and the xkey with X25519")
		}
		*to = s
	}
}

// checkCallout checks that the accounts and users named in auth_callout exist.
func (c *Config) checkCallout(d *decoder, at func(key string) value) {
	const block = "authorization.auth_callout"
	o := c.Auth.Callout
	if o == nil {
		return
	}
	account := func(name string) *Account {
		i := slices.IndexFunc(c.Accounts, func(a Account) bool { return a.Name == name })
		if i < 0 {
			return nil
		}
		return &c.Accounts[i]
	}
	home := account(o.Account)
	if home == nil && o.Account != accounts.Global {
		d.fail(at(block+".account"), "there is no account "+show(o.Account), "the name of one of accounts", "")
		return
	}
	for _, name := range o.Accounts {
		if account(name) == nil {
			d.fail(at(block+".allowed_accounts"), "there is no account "+show(name), "names of accounts", "")
		}
	}
	warn := func(what, remedy string) {
		w := at(block + ".auth_users")
		d.warnings = append(d.warnings, &Problem{File: w.file, Line: w.line, Key: w.key, What: what, Remedy: remedy})
	}
	known, hears := false, home != nil && len(home.Imports) > 0
	for _, name := range o.Users {
		i := slices.IndexFunc(c.Auth.Users, func(u User) bool { return u.Name == name || u.Nkey == name })
		switch {
		case i >= 0:
			known = true
			hears = hears || c.Auth.Users[i].Account == o.Account || c.Auth.Users[i].Account == "" && o.Account == accounts.Global
		case name == c.Auth.User:
			known = true
			hears = hears || o.Account == accounts.Global
		default:
			warn("there is no user "+show(name), "add that user, or remove the name")
		}
	}
	switch {
	case !known:
		d.fail(at(block+".auth_users"), "none of these users exists, so neither the service nor any client could log in", "", "add one to the users of account "+o.Account)
	case !hears:
		warn(fmt.Sprintf("none of these users is in account %s, which receives the authorization requests", show(o.Account)), "move one there, or name their account in auth_callout.account")
	}
}

// delegated reports whether the callout service authenticates the user, so that a configured
// password is ignored.
func (c *Config) delegated(u User) bool {
	o := c.Auth.Callout
	return o != nil && !slices.Contains(o.Users, u.Name) && (u.Account == "" || len(o.Accounts) == 0 || slices.Contains(o.Accounts, u.Account))
}
