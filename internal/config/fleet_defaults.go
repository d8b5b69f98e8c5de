package config

import (
	"strings"

	"petiole/internal/fleet/plan"
)

// takeExportDefaults decodes the block export_defaults, and removes it from the tree. It must precede the groups.
func (d *decoder) takeExportDefaults(top value, tree map[string]any) {
	block, ok := takeKey(top, tree, "export_defaults")
	if !ok {
		return
	}
	var e Export
	var keys []key
	for o := range plan.OptionFields(&d.exportDefaults) {
		keys = append(keys, *find(exportKeys(&e), o.Key))
	}
	d.block(block, keys)
	d.exportDefaults = plan.ExportDefaults{Origin: e.Origin, Keep: e.Keep, DuplicateWindow: e.DuplicateWindow}
}

// hasKey reports whether v is a block with that key.
func (v value) hasKey(key string) bool {
	block, _ := v.raw.(map[string]any)
	for name := range block {
		if strings.EqualFold(name, key) {
			return true
		}
	}
	return false
}
