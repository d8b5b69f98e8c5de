package plan

import "petiole/internal/fleet/reduce/rule"

// Version says which settings a program knows. An edge rejects a whole plan for one unknown setting.
type Version int

// The versions. Earlier differences have checks of their own, such as [Plan.HasRule].
const (
	Version04 Version = iota // release 0.4
	Version05                // release 0.5
)

// Beyond returns the key of a setting that the plan has and that version v lacks, or "".
func (p *Plan) Beyond(v Version) string {
	if v >= Version05 {
		return ""
	}
	for _, x := range p.Exports {
		switch {
		case !rule.IsStrict(x.Reduce):
			return "read"
		case len(x.Except) > 0:
			return "except"
		case x.Set().Yields():
			return "leading wildcards"
		case x.DuplicateWindow != "":
			return "duplicate_window"
		}
	}
	for _, i := range p.Imports {
		switch {
		case i.Protect:
			return "protect"
		case i.Deliver, i.Prefix != "":
			return "deliver"
		}
	}
	return ""
}
