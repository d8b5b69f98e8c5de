package hub

import (
	"fmt"
	"slices"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/invite"
	"petiole/node"
	"petiole/node/uplink"
	"petiole/sync/auth"
	"petiole/sync/frame"
)

// There are at most three tiers: edges, sites and head office. A hub that has joined admits no site, and a hub that
// has sites joins no other. So links cannot form a loop.

// admitTier returns an error if a site asks a hub that is itself one.
func admitTier(n *node.Node, site bool) error {
	if !site || n.Config().Uplink == nil {
		return nil
	}
	return &frame.Error{Code: frame.CodeDenied, Text: "the inviting hub has joined a head office itself, so it admits only edges: " +
		"get an invitation from its head office, or run `hub leave` at the inviting hub"}
}

// tieredDevices keeps a refused site from using up its invitation, and from counting as a site of this hub.
type tieredDevices struct {
	auth.Devices
	node *node.Node
}

// Join implements [auth.Devices].
func (d tieredDevices) Join(edge, secret string, site bool) ([]byte, error) {
	if err := admitTier(d.node, site); err != nil {
		return nil, err
	}
	return d.Devices.Join(edge, secret, site)
}

// Admit implements [auth.Devices]. It leaves the refusal to admitEdge, which also reviews open links.
func (d tieredDevices) Admit(h auth.Hello) (*auth.Invited, error) {
	h.Site = h.Site && admitTier(d.node, true) == nil
	return d.Devices.Admit(h)
}

// checkNoSites returns an error if another hub has joined this one.
func checkNoSites(n *node.Node) error {
	invited, err := readRegistry(n)
	if invited == nil {
		return err
	}
	if sites := invited.Sites(); len(sites) > 0 {
		return node.Exit(node.ExitConfig, fmt.Errorf("this hub has sites, so it cannot join another: there are at most three tiers. "+
			"Join its sites, such as %q, to the other hub, and shut them out here with `hub edges revoke`", sites[0]))
	}
	return nil
}

// checkNotOwnToken returns an error if this hub has made the invitation.
func checkNotOwnToken(n *node.Node, t *invite.Token) error {
	invited, err := readRegistry(n)
	if hasOwnPin(n, t) || invited != nil && invited.Issued(t.Secret.String()) {
		return node.Exit(node.ExitConfig, uplink.ErrOwnToken)
	}
	return err
}

// hasOwnPin recognizes an invitation that the registry has forgotten, by the certificate that this hub has generated.
// A configured certificate proves nothing, because head office may have it too.
func hasOwnPin(n *node.Node, t *invite.Token) bool {
	e, listens := n.Edges().(edgeServer)
	if c := n.Config().Edges; !listens || c == nil || c.TLS != nil {
		return false
	}
	return slices.ContainsFunc(e.Pins(), func(pin string) bool { return slices.Contains(t.Pins, pin) })
}

// readRegistry is like registryOf, but also reads the registry of a hub that does not listen for edges now. The caller
// must not change it.
func readRegistry(n *node.Node) (*registry.Registry, error) {
	if invited := registryOf(n); invited != nil || n.Engine == nil {
		return invited, nil
	}
	return registry.Open(registry.Meta(n.Engine.Meta(), n.Log))
}
