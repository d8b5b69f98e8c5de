package config

import (
	"strings"

	"petiole/internal/fleet/plan"
)

// ExportDefaultsKey names the block of a fleet file that has the [plan.ExportDefaults].
const ExportDefaultsKey = "export_defaults"

// takeExportDefaults decodes the block, and removes it from the tree. It must precede the groups. A variable in
// use is no such block, because a file for 0.6 may have one of that name.
func (d *decoder) takeExportDefaults(top value, tree map[string]any) {
	block, ok := tree[ExportDefaultsKey].(token)
	if !ok || block.IsUsedVariable() {
		return
	}
	delete(tree, ExportDefaultsKey)
	var e Export
	var keys []key
	for o := range plan.OptionFields(&d.exportDefaults) {
		keys = append(keys, *find(exportKeys(&e), o.Key))
	}
	d.block(child(top, ExportDefaultsKey, block), keys)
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
