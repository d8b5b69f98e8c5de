package plan

import (
	"fmt"
	"slices"
)

// The MQTT filter "a/#" has two subjects: "a.>" and its parent "a". A rule takes only one pattern.

// Parent returns "a" if the export's subjects are just "a.>" and "a", and otherwise "".
func (x Export) Parent() string {
	if len(x.Subjects) != 2 || slices.Max(x.Subjects) != slices.Min(x.Subjects)+".>" {
		return ""
	}
	return slices.Min(x.Subjects)
}

// OmitParent removes [Export.Parent] from an export with a rule. It returns the removed subject, or "".
func (x *Export) OmitParent() string {
	parent := x.Parent()
	if parent == "" || x.Reduce == "" {
		return ""
	}
	x.Subjects = []string{parent + ".>"}
	return parent
}

// OmittedParent tells a user what [Export.OmitParent] has done.
func OmittedParent(parent string) string {
	return fmt.Sprintf("a rule takes one pattern, so the export has %q and omits its parent %q", parent+".>", parent)
}
