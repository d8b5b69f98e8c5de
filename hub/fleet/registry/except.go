package registry

import (
	"slices"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
)

// nest gives each export an exception for the narrower subjects of the others.
func nest(exports []plan.Export) {
	for i := range exports {
		wide := &exports[i]
		for _, narrow := range exports {
			for _, s := range narrow.Subjects {
				if subject.Within(s, wide.Subjects) && !slices.Contains(wide.Subjects, s) && !subject.Within(s, wide.Except) {
					drop(&wide.Except, func(inner string) bool { return subject.Subset(inner, s) })
					wide.Except = append(wide.Except, s)
				}
			}
		}
	}
}

// inheritExceptions gives the named exports the exceptions that lie within their subjects. No flag names
// those, so a change of an option or a target must keep them.
func inheritExceptions(named, before []plan.Export) {
	for i := range named {
		x := &named[i]
		for _, former := range before {
			for _, s := range x.Subjects {
				if one := x.Set().Part(s); former.To != x.To && one.Overlaps(former.Set()) && !one.Contests(former.Set()) {
					continue // one of the two yields, and both go on
				}
				if part := former.Set().Part(s); !subject.Within(s, former.Except) {
					x.Except = union(x.Except, part.Except)
				}
			}
		}
	}
}

// trimExceptions removes the exceptions whose subjects have gone, and those that lie within another.
func trimExceptions(exports []plan.Export) {
	for i := range exports {
		x := &exports[i]
		all := x.Except
		drop(&x.Except, func(s string) bool {
			inner := slices.ContainsFunc(all, func(outer string) bool { return outer != s && subject.Subset(s, outer) })
			return inner || !subject.AnyOverlap(x.Subjects, []string{s})
		})
	}
}

// endExceptions gives subjects back to the exports that have left them out. It reports whether there were any.
func endExceptions(exports []plan.Export, pattern string) (found bool) {
	for i := range exports {
		found = drop(&exports[i].Except, equals(pattern)) || found
	}
	nest(exports)
	return found
}
