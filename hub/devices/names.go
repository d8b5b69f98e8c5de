package devices

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"petiole/internal/accounts"
	"petiole/internal/fleet/names"
	"petiole/internal/plan"
	"petiole/internal/subject"
)

// Announce keeps d informed of the names that the registry has given out, and makes the registry
// respect those of other clusters. Call it before the registry is used.
func (b *Registry) Announce(d *names.Directory) {
	b.names = d
	b.setState(b.state.Load())
}

// setState makes s the current state. Calls must not overlap.
func (b *Registry) setState(s *state) {
	b.state.Store(s)
	if b.names == nil {
		return
	}
	var claims []names.Claim
	for name, d := range s.devices {
		if d.Revoked.IsZero() {
			c := d.claim(name)
			c.Kind, c.Holder, c.Since = names.Invited, d.Key, d.Joined.UnixNano()
			claims = append(claims, c)
		}
	}
	for name, hashes := range s.unused {
		var c names.Claim
		for _, hash := range hashes {
			if i := s.invitations[hash]; i.Expires.UnixNano() > c.Until {
				c = i.claim(name)
				c.Kind, c.Until = names.Invitation, i.Expires.UnixNano()
			}
		}
		claims = append(claims, c)
	}
	b.names.SetInvited(claims)
}

// claim returns the claim of the named edge with these rights, without its kind and holder.
func (r *Rights) claim(name string) names.Claim {
	c := names.Claim{Account: cmp.Or(r.Account, accounts.Global), Name: r.TokenOf(name), Label: name}
	if r.UsesToken(name) {
		c.Use |= names.Commands
	}
	if r.Manage {
		c.Use |= names.Domain
	}
	return c
}

// checkElsewhere returns an error if another cluster has given out the requested name.
func (b *Registry) checkElsewhere(r *Request) error {
	if b.names == nil {
		return nil
	}
	if cluster := b.names.InvitedElsewhere(r.claim(r.Name)); cluster != "" {
		return fmt.Errorf("edge %q %w in cluster %q: choose another name, or revoke it there", r.Name, ErrTaken, cluster)
	}
	return nil
}

// inUse reports whether a name belongs to a device or to an open invitation.
func (s *state) inUse(name string, now time.Time) bool {
	for _, hash := range s.unused[name] {
		if now.Before(s.invitations[hash].Expires) {
			return true
		}
	}
	_, taken := s.devices[name]
	return taken
}

// neighbors holds the edges and invitations whose prefixes may lie within each other without the
// operator having said so. An invitation with only exports takes {name} unchanged, so the prefix of
// "berlin.mitte" lies within that of "berlin".
type neighbors struct{ all, dotted []*Target }

func neighborsOf(all []Target) *neighbors {
	n := &neighbors{}
	for i := range all {
		n.add(&all[i])
	}
	return n
}

func (n *neighbors) add(t *Target) {
	n.all = append(n.all, t)
	if t.hasDottedPrefix() {
		n.dotted = append(n.dotted, t)
	}
}

func (t *Target) hasDottedPrefix() bool {
	return strings.Contains(t.Name, ".") && strings.Contains(t.DefaultPrefix(), t.Name)
}

// check returns an error if one of the entries would connect t with a neighbor.
func (n *neighbors) check(t *Target, entries []plan.Live) error {
	others := n.dotted
	if t.hasDottedPrefix() {
		others = n.all
	}
	for _, other := range others {
		if other.Name == t.Name || other.Account != t.Account {
			continue
		}
		for _, l := range entries {
			if t.reachesInto(l, other) || other.overlapsInner(l, t) {
				return fmt.Errorf("%q would reach the edge %q too, because the prefix of one lies within that of the other: give this entry another --prefix, or narrower subjects", l.String(), other.Name)
			}
		}
	}
	return nil
}

// reachesInto reports whether t's entry l covers subjects below the prefix of inner, which is made
// from a name that continues t's.
func (t *Target) reachesInto(l plan.Live, inner *Target) bool {
	return inner.hasDottedPrefix() && strings.HasPrefix(inner.Name, t.Name+".") && strings.Contains(l.Prefix, t.Name) &&
		subject.Overlaps(l.HubSubject(), inner.DefaultPrefix()+".>")
}

// overlapsInner reports whether an entry of t already covers subjects of inner's entry l.
func (t *Target) overlapsInner(l plan.Live, inner *Target) bool {
	for _, own := range t.Live {
		if t.reachesInto(own, inner) && subject.Overlaps(own.HubSubject(), l.HubSubject()) {
			return true
		}
	}
	return false
}
