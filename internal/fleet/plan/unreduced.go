package plan

import (
	"errors"
	"fmt"
	"slices"
)

// An export with a rule and `raw_to` fills two streams of the hub. The second one gets the readings through an
// ordinary export, which shares the rule's stream at the edge:
//
//	RAW_PLANT ──► rule ──► REDUCED_PLANT ──► PLANT at the hub
//	    └──────── the unreduced export ────► raw_to at the hub

// Unreduced returns the settings of the export to RawTo.
func (s ExportSettings) Unreduced() ExportSettings {
	s.Reduce, s.RawTo, s.ExpectEach, s.Outbox = "", "", "", false // the rule's half watches the machines and consumes
	return s
}

// WithUnreduced returns the exports, and after each with RawTo its unreduced export. The result has an entry for each
// stream that they fill at the hub, and is no valid plan. The caller must not change it.
func WithUnreduced(exports []Export) []Export {
	if !slices.ContainsFunc(exports, func(x Export) bool { return x.RawTo != "" }) {
		return exports
	}
	var all []Export
	for _, x := range exports {
		all = append(all, x)
		if x.RawTo != "" {
			x.To, x.ExportSettings = x.RawTo, x.Unreduced()
			all = append(all, x)
		}
	}
	return all
}

// Fills reports whether the export sends anything to a stream of the hub.
func (x Export) Fills(stream string) bool {
	return stream != "" && (x.To == stream || x.RawTo == stream)
}

// Fills reports whether one of the plan's exports sends anything to a stream of the hub.
func (p *Plan) Fills(stream string) bool {
	return slices.ContainsFunc(p.Exports, func(x Export) bool { return x.Fills(stream) })
}

// checkRawTo is the part of [Export.CheckRule] that concerns RawTo.
func (x Export) checkRawTo(others []Export) error {
	for _, o := range others {
		if o.Fills(x.RawTo) || x.Fills(o.RawTo) {
			return fmt.Errorf("the export %q goes to the same stream, and one of the two names it in raw_to; give each a stream of its own at the hub", o)
		}
	}
	switch {
	case x.RawTo == "":
		return nil
	case x.Reduce == "":
		return errors.New("raw_to needs a rule, because an export without one sends its readings anyway; add reduce, or remove raw_to")
	case x.RawTo == x.To:
		return errors.New("raw_to names the stream of the rule's results; give the readings another stream")
	case HasKeys(x.RawTo):
		return errors.New("raw_to names a bucket or an object store; give the readings a plain stream")
	}
	if err := checkStream(x.RawTo); err != nil {
		return fmt.Errorf("raw_to: %w", err)
	}
	return nil
}
