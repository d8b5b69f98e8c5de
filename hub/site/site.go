// Package site lets a hub join a head office. The hub then runs an edge's link, and answers for its own edges.
// In a cluster, the meta leader runs that link, and keeps its state in the meta state. See README.md.
package site

import (
	"errors"
	"os"
	"path/filepath"

	"petiole/hub/host"
	"petiole/hub/periods"
	"petiole/internal/config"
	"petiole/internal/fleet/invite"
	"petiole/node"
	"petiole/node/deliver"
	"petiole/node/uplink"
	"petiole/sync/auth"
)

// Hooks returns the hooks with which a hub can join another. deliverImports is [uplink.Site.Deliver].
func Hooks(h *host.Host, statements *periods.Reader, deliverImports func([]deliver.Spec)) node.Hooks {
	warnOfEdgeStore(h)
	s := uplink.Site{
		Check:          func() error { return checkSite(h) },
		CheckToken:     func(t *invite.Token) error { return checkNotOwnToken(h, t) },
		Deliver:        deliverImports,
		Exporting:      siteEdges{h}.judgePlans,
		Below:          belowOf(h, statements),
		ResidualCopies: siteEdges{h}.residualCopies,
	}
	if c := h.Config(); c.Cluster != nil && c.JetStream.Enabled {
		return clusterHooks(h.Node, s, h.Member)
	}
	return uplink.NewSite(h.Node, s).SiteHooks()
}

// checkSite is [uplink.Site.Check].
func checkSite(h *host.Host) error {
	c := h.Config()
	switch {
	case c.Gateway != nil:
		return node.Exit(node.ExitConfig, errors.New("a hub with gateways is a region, and cannot join: reach head office through a gateway, or remove the `gateway` block and restart"))
	case len(c.LeafNodes.Remotes) > 0:
		return node.Exit(node.ExitConfig, errors.New("a hub with `leafnodes { remotes }` cannot join, because messages could circle: remove them, and reload"))
	case storeHas(c, auth.DeviceFile):
		return node.Exit(node.ExitConfig, errors.New("this store is an edge's, so head office would get its messages twice: give the hub a store directory of its own"))
	}
	return checkNoSites(h)
}

// Check refuses settings under which a single site would silently lose its link.
func Check(c *config.Config) error {
	switch {
	case !storeHas(c, auth.SiteFile) || !storeHas(c, config.JoinedFile):
	case c.Gateway != nil:
		return errors.New("this hub has joined another, and a hub with gateways is a region: start it without the `gateway` block, and run `hub leave` first")
	case c.Cluster != nil:
		return errors.New("this hub has joined another as a single server: start it without the `cluster` block, run `hub leave` first, and join again as a cluster; a cluster runs no imports, rules or exports by subject, so check `hub plan` before you leave")
	case len(c.LeafNodes.Remotes) > 0:
		return errors.New("this hub has joined another, so messages could circle through `leafnodes { remotes }`: remove them, and let the other server join this hub's port for leaf nodes, or run `hub leave` before you add them")
	}
	return nil
}

// storeHas reports whether the store directory has a file.
func storeHas(c *config.Config, name string) bool {
	_, err := os.Lstat(filepath.Join(c.JetStream.StoreDir, name))
	return err == nil && c.JetStream.Enabled && c.JetStream.StoreDir != ""
}

// warnOfEdgeStore logs a warning if the hub is about to open the store of an edge.
func warnOfEdgeStore(h *host.Host) {
	js := h.Config().JetStream
	key := filepath.Join(js.StoreDir, auth.DeviceFile)
	if storeHas(h.Config(), auth.DeviceFile) {
		h.Log.Warn("the store directory is that of an edge: the hub serves its streams as its own, although no edge exported them; if that is a mistake, stop the hub and name its own store directory with -c or -sd", "store_dir", js.StoreDir, "device_key", key)
	}
}
