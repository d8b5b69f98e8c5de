package plan

import "cmp"

// ExportDefaults has the settings that a hub gives to the exports that lack them. Plans have only the result.
type ExportDefaults struct {
	Origin          bool     `json:"origin,omitempty"`
	Keep            Duration `json:"keep,omitempty"`
	DuplicateWindow Duration `json:"duplicate_window,omitempty"`
}

// Recommended returns the defaults with which a restored hub loses nothing, a message names its edge, and a
// publisher may repeat a message on the next day.
func Recommended() ExportDefaults {
	return ExportDefaults{Origin: true, Keep: "7d", DuplicateWindow: "2d"}
}

// IsZero reports whether d fills in nothing.
func (d ExportDefaults) IsZero() bool { return d == ExportDefaults{} }

// IsPlain reports whether x is an export of subjects without a rule.
func (x Export) IsPlain() bool { return x.Stream == "" && x.Reduce == "" }

// For returns the defaults that apply to exports of the kind of x.
func (d ExportDefaults) For(x Export) ExportDefaults {
	if !x.IsPlain() {
		d.Keep, d.DuplicateWindow = "", ""
	}
	if HasKeys(x.Stream) || HasKeys(x.To) {
		d.Origin = false
	}
	return d
}

// Fill returns the settings of x with the defaults that apply to it. explicit reports whether the user has
// given the option with that key, perhaps to turn it off.
func (d ExportDefaults) Fill(x Export, explicit func(key string) bool) ExportSettings {
	d = d.For(x)
	for o, v := range OptionFields(&d) {
		if explicit(o.Key) {
			v.SetZero()
		}
	}
	x.Origin = x.Origin || d.Origin
	x.Keep = cmp.Or(x.Keep, d.Keep)
	x.DuplicateWindow = cmp.Or(x.DuplicateWindow, d.DuplicateWindow)
	return x.ExportSettings
}
