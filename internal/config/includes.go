package config

import (
	"path/filepath"
	"slices"
)

// Includes lists the absolute paths of the files that a configuration includes, directly or through others.
type Includes struct{ Filled, Empty []string }

// Includes returns the included files. The caller must not modify the lists.
func (c *Config) Includes() Includes { return c.includes }

func (in *Includes) add(path string, empty bool) {
	if full, err := filepath.Abs(path); err == nil {
		path = full
	}
	if empty {
		in.Empty = append(in.Empty, path)
	} else {
		in.Filled = append(in.Filled, path)
	}
}

// CheckEmptied returns an error if an included file is empty, and is one of those that were filled before.
// Its settings are then probably lost, and not withdrawn.
func (in Includes) CheckEmptied(filled []string) error {
	for _, path := range in.Empty {
		if slices.Contains(filled, path) {
			return &Error{Problems: []*Problem{{File: path, What: "the file has become empty, and may have had settings of the link", Remedy: remedyForEmpty}}}
		}
	}
	return nil
}
