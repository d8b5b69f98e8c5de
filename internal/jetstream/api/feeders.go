package api

import "slices"

// Feeders returns a stream, and those of its account that reach it through mirrors and sources. config
// returns nil for a missing stream.
func Feeders(account, stream string, config func(account, stream string) *StreamConfig) []string {
	names, seen := []string{stream}, map[string]bool{stream: true}
	for i := 0; i < len(names); i++ {
		cfg := config(account, names[i])
		if cfg == nil {
			continue
		}
		for _, src := range append(slices.Clip(cfg.Sources), cfg.Mirror) {
			if src != nil && src.External == nil && !seen[src.Name] {
				names, seen[src.Name] = append(names, src.Name), true
			}
		}
	}
	return names
}
