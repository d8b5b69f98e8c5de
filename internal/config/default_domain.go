package config

import (
	"maps"
	"slices"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/base/subject/transform"
	"petiole/internal/nats/access/accounts"
)

const acceptsDefaultDomains = "a block { ACCOUNT: DOMAIN }"

// applyDefaultDomains carries out default_js_domain. It gives each account that has no JetStream here
// the mappings that lead its requests to the domain. What it cannot carry out gets a warning.
func (d *decoder) applyDefaultDomains(c *Config) {
	v := d.defaultDomains
	domains, ok := v.raw.(map[string]any)
	if !ok && v.raw != nil {
		d.warn(v, "has no effect", "write "+acceptsDefaultDomains)
	}
	for _, name := range slices.Sorted(maps.Keys(domains)) {
		item := child(v, name, domains[name])
		domain, _ := d.text(item)
		mappings, hasJetStream := &c.Mappings, c.JetStream.Enabled
		if i := slices.IndexFunc(c.Accounts, func(a Account) bool { return a.Name == name }); i >= 0 {
			mappings, hasJetStream = &c.Accounts[i].Mappings, c.JetStream.Enabled && c.Accounts[i].JetStream != nil
		} else if name != accounts.Global || c.Operator != nil {
			d.warn(item, "has no effect: this file does not define the account", "name one of `accounts`, or \"$G\"; an operator's account needs a mapping in its JWT")
			continue
		}
		switch {
		case !subject.ValidLiteral(domain) || strings.ContainsAny(domain, ". \t\r\n"):
			d.warn(item, "has no effect: the other side's JetStream is reached only through a domain", "give the other side `jetstream { domain }`, and name that here")
		case hasJetStream:
			d.warn(item, "has no effect: the account has JetStream here", "remove it, or turn the account's JetStream off")
		default:
			*mappings = withDomain(*mappings, domain)
		}
	}
}

// withDomain adds the mappings that lead to a domain. The account's own take precedence.
func withDomain(list []transform.Mapping, domain string) []transform.Mapping {
	for _, pair := range [...][2]string{{"$JS.API.>", ">"}, {"$KV.>", "$KV.>"}, {"$OBJ.>", "$OBJ.>"}} {
		if !slices.ContainsFunc(list, func(m transform.Mapping) bool { return m.Source == pair[0] }) {
			to := transform.Destination{Subject: "$JS." + domain + ".API." + pair[1], Weight: 100}
			list = append(list, transform.Mapping{Source: pair[0], Destinations: []transform.Destination{to}})
		}
	}
	return list
}
