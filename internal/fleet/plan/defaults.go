package plan

import (
	"cmp"
	"slices"
	"time"
)

// DefaultKeep is how long a capture stream keeps delivered messages, for a hub that may be restored from a backup.
const DefaultKeep = 7 * 24 * time.Hour

// The settings that "none" stands for. An empty one would select the edge's default.
const (
	NoKeep            Duration = "1s"
	NoDuplicateWindow Duration = "2m0s" // what any NATS stream has
)

// CaptureKeep returns how long the export's capture stream keeps delivered messages.
func (s ExportSettings) CaptureKeep() time.Duration { return cmp.Or(s.Keep.Value(), DefaultKeep) }

// IsPlain reports whether x is an export of subjects without a rule.
func (x Export) IsPlain() bool { return x.Stream == "" && x.Reduce == "" }

// ExportDefaults is a fleet file's block export_defaults. Plans have only the result of Fill.
type ExportDefaults struct {
	Origin          bool     `json:"origin,omitempty"`
	Keep            Duration `json:"keep,omitempty"`
	DuplicateWindow Duration `json:"duplicate_window,omitempty"`
}

// IsZero reports whether d fills in nothing.
func (d ExportDefaults) IsZero() bool { return d == ExportDefaults{} }

// Fill returns the settings of x with the defaults that apply to it.
func (d ExportDefaults) Fill(x Export) ExportSettings {
	if d.Origin && !HasKeys(x.Stream) && !HasKeys(x.To) {
		x.Origin = true
	}
	if x.IsPlain() {
		x.Keep = cmp.Or(x.Keep, d.Keep)
		x.DuplicateWindow = cmp.Or(x.DuplicateWindow, d.DuplicateWindow)
	}
	return x.ExportSettings
}

// SpellOut returns a copy of exports that d has filled. Those that have turned a default off get the value for "none".
func (d ExportDefaults) SpellOut(exports []Export) []Export {
	var off ExportDefaults
	if d.Keep != "" {
		off.Keep = NoKeep
	}
	if d.DuplicateWindow != "" {
		off.DuplicateWindow = NoDuplicateWindow
	}
	exports = slices.Clone(exports)
	for i, x := range exports {
		exports[i].ExportSettings = off.Fill(x)
	}
	return exports
}
