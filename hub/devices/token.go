package devices

import "petiole/internal/plan"

// HasToken reports whether the account has a joined edge for which the placeholder {name} expands
// to token.
func (b *Registry) HasToken(account, token string) bool {
	for name, d := range b.state.Load().devices {
		if d.Account == account && plan.Token(name) == token {
			return true
		}
	}
	return false
}
