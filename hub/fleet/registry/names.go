package registry

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/names"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/accounts"
)

// Announce keeps d informed of the names that the registry has given out, and makes the registry
// respect those of other clusters. Call it before the registry is used.
func (r *Registry) Announce(d *names.Directory) {
	r.names = d
	s := r.state.Load()
	d.SetInvited(s.claims(s.changedNames(emptyState())))
}

// setState makes s the current state. Calls must not overlap.
func (r *Registry) setState(s *state) {
	before := r.state.Swap(s)
	if before == nil {
		return
	}
	before.closeReplaced(s.signals)
	if r.names != nil {
		changed := s.changedNames(before)
		r.names.ChangeInvited(changed, s.claims(changed))
	}
}

// changedNames returns the names of the edges whose device or invitations have changed since an earlier state.
func (s *state) changedNames(before *state) []string {
	changed := s.devices.changedSince(before.devices)
	for _, hash := range s.invitations.changedSince(before.invitations) {
		changed = append(changed, cmp.Or(s.invitations.get(hash).Name, before.invitations.get(hash).Name))
	}
	slices.Sort(changed)
	return slices.Compact(changed)
}

// claims returns those of the named edges and of their open invitations.
func (s *state) claims(edges []string) (claims []names.Claim) {
	for _, name := range edges {
		if d, ok := s.devices.lookup(name); ok && d.Revoked.IsZero() {
			c := d.claim(name)
			c.Kind, c.Holder, c.Since = names.Invited, d.Key, d.Joined.UnixNano()
			claims = append(claims, c)
		}
		var latest names.Claim
		for _, hash := range s.unused.get(name) {
			if i := s.invitations.get(hash); i.Expires.UnixNano() > latest.Until {
				latest = i.claim(name)
				latest.Kind, latest.Until = names.Invitation, i.Expires.UnixNano()
			}
		}
		if latest.Kind == names.Invitation {
			claims = append(claims, latest)
		}
	}
	return claims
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
	if prefix := r.DefaultPrefix(); strings.Contains(name, ".") && strings.Contains(prefix, name) {
		c.Prefix = prefix
	}
	var reach []string
	for _, l := range r.Live {
		if strings.Contains(l.Prefix, name) {
			reach = append(reach, l.HubSubject())
		}
	}
	c.Reach = strings.Join(reach, " ")
	return c
}

// checkElsewhere returns an error if another cluster has given out the requested name.
func (r *Registry) checkElsewhere(req *Request) error {
	if r.names == nil {
		return nil
	}
	if cluster := r.names.InvitedElsewhere(req.claim(req.Name)); cluster != "" {
		return fmt.Errorf("edge %q %w in cluster %q: choose another name, or revoke it there", req.Name, ErrTaken, cluster)
	}
	return nil
}

// inUse reports whether a name belongs to a device or to an open invitation.
func (s *state) inUse(name string, now time.Time) bool {
	for _, hash := range s.unused.get(name) {
		if now.Before(s.invitations.get(hash).Expires) {
			return true
		}
	}
	_, taken := s.devices.lookup(name)
	return taken
}

// neighbors holds the edges and invitations whose prefixes may lie within each other without the
// operator having said so. An invitation with only exports takes {name} unchanged, so the prefix of
// "berlin.mitte" lies within that of "berlin".
type neighbors struct{ all, dotted []*names.Claim }

// neighbors returns those of this cluster, which has the targets all, and of the other clusters.
func (r *Registry) neighbors(all []Target) *neighbors {
	n := &neighbors{}
	for i := range all {
		n.add(all[i].claim(all[i].Name))
	}
	if r.names != nil {
		for _, c := range r.names.Elsewhere() {
			n.add(c)
		}
	}
	return n
}

func (n *neighbors) add(c names.Claim) {
	n.all = append(n.all, &c)
	if c.Prefix != "" {
		n.dotted = append(n.dotted, &c)
	}
}

// check returns an error if one of the entries would connect the edge c with a neighbor.
func (n *neighbors) check(c names.Claim, entries []plan.Live) error {
	others := n.dotted
	if c.Prefix != "" {
		others = n.all
	}
	for _, other := range others {
		if other.Label == c.Label || other.Account != c.Account {
			continue
		}
		for _, l := range entries {
			outward := strings.Contains(l.Prefix, c.Label) && reachesInto(&c, l.HubSubject(), other)
			if outward || coversInner(other, l.HubSubject(), &c) {
				return fmt.Errorf("%q would reach the edge %q too, because the prefix of one lies within that of the other: give this entry another --prefix, or narrower subjects", l.String(), other.Label)
			}
		}
	}
	return nil
}

// reachesInto reports whether a pattern of outer covers subjects below the prefix of inner, which is
// made from a name that continues outer's.
func reachesInto(outer *names.Claim, pattern string, inner *names.Claim) bool {
	return inner.Prefix != "" && strings.HasPrefix(inner.Label, outer.Label+".") && subject.Overlaps(pattern, inner.Prefix+".>")
}

// coversInner reports whether an entry of outer already covers subjects of a pattern of inner.
func coversInner(outer *names.Claim, pattern string, inner *names.Claim) bool {
	for own := range strings.FieldsSeq(outer.Reach) {
		if reachesInto(outer, own, inner) && subject.Overlaps(own, pattern) {
			return true
		}
	}
	return false
}
