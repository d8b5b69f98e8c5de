package config

import (
	"encoding/json"
	"hash/maphash"
	"maps"
	"slices"
	"strings"
)

var digestSeed = maphash.MakeSeed()

// digest identifies a scalar or a list. All blocks have the same digest, because their keys have
// their own.
func digest(raw any) uint64 {
	if _, isBlock := raw.(map[string]any); isBlock {
		return 0
	}
	text, _ := json.Marshal(raw) // a value that JSON cannot express counts as unchanged
	return maphash.Bytes(digestSeed, text)
}

// ChangedKeys returns the keys that are written differently in the files of two configurations, by
// their first names and sorted. A block that only one of them has stands for its keys.
func ChangedKeys(a, b *Config) []string {
	changed := map[string]bool{}
	for _, where := range []map[string]position{a.where, b.where} {
		for key := range where {
			x, inA := a.where[key]
			y, inB := b.where[key]
			if inA != inB || x.digest != y.digest {
				changed[key] = true
			}
		}
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(changed)), func(key string) bool {
		for i := strings.LastIndexByte(key, '.'); i > 0; i = strings.LastIndexByte(key[:i], '.') {
			if changed[key[:i]] {
				return true
			}
		}
		return false
	})
}
