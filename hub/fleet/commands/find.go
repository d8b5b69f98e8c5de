package commands

import (
	"fmt"
	"slices"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
)

// Found is the edge that an operator means.
type Found struct {
	Key       string           // of its present device
	Invited   *registry.Device // nil for an edge with a login
	Namesakes []string         // the keys of other devices with its name
}

// Find finds an edge by its name or its device key. The claims to a name rank in this order: an invited edge,
// another one among edges, a revoked one, a forgotten one.
func Find(invited *registry.Registry, edge string, edges []fleet.Edge) (f Found, _ error) {
	d, isInvited := FindInvited(invited, edge)
	own := append([]string{d.Key}, d.Former...)
	others := func(among []fleet.Edge) []string {
		return slices.DeleteFunc(keysOf(edge, among), func(key string) bool { return slices.Contains(own, key) })
	}
	keys := others(edges)
	if isInvited && (d.Revoked.IsZero() || len(keys) == 0) {
		return Found{d.Key, &d, others(slices.Concat(edges, invited.Forgotten()))}, nil
	}
	if isInvited {
		f.Namesakes = []string{d.Key}
	}
	if len(keys) == 0 {
		keys = others(invited.Forgotten())
	}
	switch len(keys) {
	case 0:
		return f, fmt.Errorf("no edge %q has linked: `hub edges` lists those that have", edge)
	case 1:
		f.Key = keys[0]
		return f, nil
	}
	return f, Usage("%d edges have the name %q: give a device key from `hub edges show` or `hub edges history`", len(keys), edge)
}

// FindInvited finds an invited edge by its name, or by a key that it has or had.
func FindInvited(invited *registry.Registry, edge string) (registry.Device, bool) {
	for _, d := range invited.List() {
		if d.Name == edge || d.Key == edge || slices.Contains(d.Former, edge) {
			return d, true
		}
	}
	return registry.Device{}, false
}

// keysOf returns the device keys that a name or a key stands for.
func keysOf(edge string, among []fleet.Edge) (keys []string) {
	for _, known := range among {
		if known.ID == edge {
			return []string{edge}
		}
		if known.Name == edge && !slices.Contains(keys, known.ID) {
			keys = append(keys, known.ID)
		}
	}
	return keys
}
