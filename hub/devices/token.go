package devices

import "petiole/internal/plan"

// HasToken reports whether the account has a joined edge whose name gives this subject token when
// the placeholder {name} is expanded.
func (b *Registry) HasToken(account, token string) bool {
	for name, d := range b.state.Load().devices {
		if d.Account == account && plan.Token(name) == token {
			return true
		}
	}
	return false
}
