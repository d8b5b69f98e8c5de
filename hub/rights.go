package hub

import (
	"slices"

	"petiole/internal/broker"
	"petiole/internal/config"
	"petiole/internal/fleet/plan"
	"petiole/sync/auth"
)

// edgeRights returns the function that finds the rights of an edge that has logged in without an
// invitation. conf returns the current configuration. The function invited reports whether the
// placeholder {name} expands to the given subject token for some invited edge of the account.
func edgeRights(conf func() *config.Config, invited func(account, token string) bool) func(*auth.Identity) *plan.Rights {
	return func(id *auth.Identity) *plan.Rights {
		r := loginRights(conf().Edges, id)
		// An edge that was not invited chooses its own name. It gets no rights if an invited edge
		// has the same name, because otherwise it could receive the commands meant for that edge.
		if r == nil || r.IsZero() || invited(id.Account, plan.Token(id.Name)) {
			return nil
		}
		return r
	}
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
