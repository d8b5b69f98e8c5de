package devices

import "petiole/internal/plan"

// HasToken reports whether an edge of the account has joined whose {name} is token.
func (b *Registry) HasToken(account, token string) bool {
	for name, d := range b.state.Load().devices {
		if d.Account == account && plan.Token(name) == token {
			return true
		}
	}
	return false
}
