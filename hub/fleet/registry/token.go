package registry

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"petiole/internal/fleet/plan"
)

// TokenOf returns the subject token of the named edge, which has these rights.
func (r *Rights) TokenOf(name string) string { return plan.Token(cmp.Or(r.Token, name)) }

// HasToken reports whether this subject token addresses a joined edge of the account: as what the
// placeholder {name} stands for, or as the edge's prefix for commands.
func (r *Registry) HasToken(account, token string) bool {
	s := r.state.Load()
	return slices.ContainsFunc(s.byToken.get(token), func(name string) bool { return s.devices.get(name).Account == account })
}

// tokens returns the subject tokens that address the device, as in [Registry.HasToken]. The zero Device has none.
func (d *Device) tokens() []string {
	if d.Name == "" {
		return nil
	}
	list := []string{d.TokenOf(d.Name)}
	prefix := d.DefaultPrefix()
	commands := func(l plan.Live) bool { return l.Down != "" && l.Prefix == prefix }
	if d.Revoked.IsZero() && slices.ContainsFunc(d.Live, commands) {
		list = append(list, prefix)
	}
	return list
}

// SharesToken reports whether the account has another joined edge, not revoked, whose name gives the
// same subject token as name. That is possible while no plan uses the token.
func (r *Registry) SharesToken(account, name string) bool {
	s := r.state.Load()
	own := s.devices.get(name)
	token := own.TokenOf(name)
	return slices.ContainsFunc(s.byToken.get(token), func(other string) bool {
		d := s.devices.get(other)
		return other != name && d.Account == account && d.Revoked.IsZero() && d.TokenOf(other) == token
	})
}

// UsesToken reports whether the rights address the named edge by the subject token of its name: as
// a JetStream domain, or in a live entry, an import or a further right. Placeholders are expanded
// before rights are stored, so it looks for the token itself.
func (r *Rights) UsesToken(name string) bool {
	if r.Token != "" {
		return true
	}
	token := plan.Token(name)
	if r.Manage || strings.Trim(token, "_") == "" { // a name in another script has no token to look for
		return r.Manage
	}
	texts := slices.Concat(r.Extra.Publish.Allow, r.Extra.Subscribe.Allow)
	for _, l := range r.Live {
		texts = append(texts, l.HubSubject())
	}
	for _, i := range slices.Concat(r.Imports, r.Extra.Read) {
		texts = append(texts, i.String())
	}
	return slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(text, token) })
}

// tokens lists edges and open invitations by their account and the subject token of their name.
type tokens map[[2]string][]*Target

func tokensOf(all []Target) tokens {
	t := tokens{}
	for i := range all {
		t.add(&all[i])
	}
	return t
}

func (t tokens) add(edge *Target) {
	key := [2]string{edge.Account, edge.TokenOf(edge.Name)}
	t[key] = append(t[key], edge)
}

// check returns an error if another edge of the account has the same token as the named one, and
// either of them uses it. The two would get each other's messages. uses says whether the named
// edge does.
func (t tokens) check(name string, r *Rights, uses bool) error {
	token := r.TokenOf(name)
	for _, other := range t[[2]string{r.Account, token}] {
		if other.Name != name && (uses || other.UsesToken(other.Name)) {
			return fmt.Errorf("%q and %q would both be %s in subjects and as a JetStream domain: give one of them another name", name, other.Name, token)
		}
	}
	return nil
}
