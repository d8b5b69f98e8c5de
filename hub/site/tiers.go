package site

import (
	"fmt"
	"slices"

	"petiole/hub/fleet/registry"
	"petiole/hub/host"
	"petiole/internal/fleet/invite"
	"petiole/node"
	"petiole/node/uplink"
	"petiole/sync/auth"
	"petiole/sync/frame"
)

// There are at most three tiers: edges, sites and head office. A hub that has joined admits no site, and a hub that
// has sites joins no other. So links cannot form a loop.

// AdmitTier returns an error if a site asks a hub that is itself one.
func AdmitTier(h *host.Host, site bool) error {
	if !site || h.Config().Uplink == nil {
		return nil
	}
	return &frame.Error{Code: frame.CodeDenied, Text: "the inviting hub has joined a head office itself, so it admits only edges: " +
		"get an invitation from its head office, or run `hub leave` at the inviting hub"}
}

// Tiered returns devices that admit no fourth tier.
func Tiered(h *host.Host, d auth.Devices) auth.Devices { return tieredDevices{d, h} }

// tieredDevices keeps a refused site from using up its invitation, and from counting as a site of this hub.
type tieredDevices struct {
	auth.Devices
	host *host.Host
}

// Join implements [auth.Devices].
func (d tieredDevices) Join(edge, secret string, site bool) ([]byte, error) {
	if err := AdmitTier(d.host, site); err != nil {
		return nil, err
	}
	return d.Devices.Join(edge, secret, site)
}

// Admit implements [auth.Devices]. It leaves the refusal to the hub's check of each login, which also reviews open links.
func (d tieredDevices) Admit(h auth.Hello) (*auth.Invited, error) {
	h.Site = h.Site && AdmitTier(d.host, true) == nil
	return d.Devices.Admit(h)
}

// checkNoSites returns an error if another hub has joined this one.
func checkNoSites(h *host.Host) error {
	invited, err := readRegistry(h)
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
func checkNotOwnToken(h *host.Host, t *invite.Token) error {
	invited, err := readRegistry(h)
	if hasOwnPin(h, t) || invited != nil && invited.Issued(t.Secret.String()) {
		return node.Exit(node.ExitConfig, uplink.ErrOwnToken)
	}
	return err
}

// hasOwnPin recognizes an invitation that the registry has forgotten, by the certificate that this hub has generated.
// A configured certificate proves nothing, because head office may have it too.
func hasOwnPin(h *host.Host, t *invite.Token) bool {
	l := h.Listener()
	if c := h.Config().Edges; l == nil || c == nil || c.TLS != nil {
		return false
	}
	return slices.ContainsFunc(l.Pins(), func(pin string) bool { return slices.Contains(t.Pins, pin) })
}

// readRegistry is like [host.Host.Registry], but also reads the registry of a hub that does not listen for edges now. The caller
// must not change it.
func readRegistry(h *host.Host) (*registry.Registry, error) {
	if invited := h.Registry(); invited != nil || h.Engine == nil {
		return invited, nil
	}
	return registry.Open(registry.Meta(h.Engine.Meta(), h.Log))
}
