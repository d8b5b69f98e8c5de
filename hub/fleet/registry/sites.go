package registry

import "petiole/internal/fleet/invite"

// Sites returns the sorted names of the hubs that have joined this one, and are not revoked.
func (r *Registry) Sites() (names []string) {
	for name, d := range r.state.Load().devices.all() {
		if d.Site && d.Revoked.IsZero() {
			names = append(names, name)
		}
	}
	return names
}

// Issued reports whether any node of this hub has made the invitation with that secret.
func (r *Registry) Issued(secret string) bool {
	r.CatchUp() // without a majority, no node redeems it
	_, ok := r.state.Load().invitations.lookup(invite.Hash(secret))
	return ok
}
