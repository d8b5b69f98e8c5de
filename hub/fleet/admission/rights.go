package admission

import (
	"slices"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/config"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
	"petiole/sync/auth"
)

// Rights returns the function that finds the rights of an edge that has logged in without an
// invitation. conf returns the current configuration. The function invited reports whether the
// placeholder {name} expands to the given subject token for some invited edge of the account.
func Rights(conf func() *config.Config, invited func(account, token string) bool) func(*auth.Identity) *plan.Rights {
	return func(id *auth.Identity) *plan.Rights {
		c := conf()
		r := loginRights(c.Edges, id)
		// An edge that was not invited chooses its own name. It gets no rights if an invited edge
		// has the same name, because otherwise it could receive the commands meant for that edge.
		if r == nil || r.IsZero() || invited(id.Account, plan.Token(id.Name)) {
			return nil
		}
		return withPlainDenials(r, c.JetStream.Domain)
	}
}

// withPlainDenials returns r with the plain form of each denial that names the hub's API by a domain, as
// one for a leaf node does. The link removes the domain from a request before it checks the rights.
func withPlainDenials(r *plan.Rights, domain string) *plan.Rights {
	var plain []string
	for _, denied := range r.Publish.Deny {
		if strings.HasPrefix(denied, "$JS.*.API.") || strings.HasPrefix(denied, "$JS.hub.") || domain != "" && strings.HasPrefix(denied, "$JS."+domain+".") {
			plain = append(plain, plainForms(denied)...)
		}
	}
	if len(plain) == 0 {
		return r
	}
	wider := *r
	wider.Publish.Deny = slices.Concat(r.Publish.Deny, plain)
	return &wider
}

// plainForms returns the subjects of the requests and bucket writes that a pattern below $JS.DOMAIN matches.
func plainForms(pattern string) (forms []string) {
	const api = "$JS.*.API.>"
	if !subject.Overlaps(pattern, api) {
		return nil
	}
	request := strings.SplitN(subject.Intersect(pattern, api), ".", 4)[3]
	forms = append(forms, guard.APIPrefix+request)
	for _, writes := range []string{"$KV.>", "$OBJ.>"} {
		if subject.Overlaps(request, writes) {
			forms = append(forms, subject.Intersect(request, writes))
		}
	}
	return forms
}

func loginRights(e *config.Edges, id *auth.Identity) *plan.Rights {
	if e == nil {
		return nil
	}
	if g := id.Grant(); g != nil {
		if !e.JWTRights { // a JWT's permissions apply only if the configuration enables that, because JWTs that were issued for exports often permit everything
			return nil
		}
		return g.Rights
	}
	for _, u := range slices.Backward(e.Users) { // search backwards, because the last of two users with the same nkey is the one that logs in
		if u.User+u.Nkey == id.User && u.Account == id.Account {
			return u.Rights.For(id.Name)
		}
	}
	return nil
}

// jwtRights converts the permissions in a user's JWT into an edge's rights. In a JWT, an empty list
// permits everything.
func jwtRights(p *broker.Permissions) *plan.Rights {
	if p == nil {
		p = &broker.Permissions{}
	}
	r := &plan.Rights{
		Publish:       plan.Permission{Allow: p.Publish.Allow, Deny: p.Publish.Deny},
		Subscribe:     plan.Permission{Allow: p.Subscribe.Allow, Deny: p.Subscribe.Deny},
		ReadByPublish: true,
	}
	if len(r.Publish.Allow) == 0 && p.Responses == nil { // an empty allow list permits publishing to everything, unless the user has response permissions; such a user may only send replies
		r.Publish.Allow = []string{">"}
	}
	if len(r.Subscribe.Allow) == 0 {
		r.Subscribe.Allow = []string{">"}
	}
	return r
}
