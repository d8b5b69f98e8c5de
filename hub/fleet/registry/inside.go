package registry

import (
	"fmt"
	"slices"

	"petiole/internal/base/subject"
)

// CheckInside refuses an edit of the named edge whose narrow subjects merge into a wider export, and
// whose options would so change all of that export.
func (e *Edit) CheckInside(name string, before, after *Rights) error {
	if !e.Inside || e.Remove {
		return nil
	}
	given, err := e.given(name, before)
	if err != nil {
		return err
	}
	for _, named := range given.Exports {
		wide := first(before.Exports, sameExport(named))
		merges := slices.ContainsFunc(named.Subjects, func(s string) bool { return subject.Within(s, wide.Subjects) && !slices.Contains(wide.Subjects, s) })
		switch {
		case !merges:
		case before.Expect[wide.To] != after.Expect[wide.To]:
			return fmt.Errorf("%q merges into %q, so --expect would watch that export as a whole: to watch each machine, give that export --expect-each", named, wide)
		case wide.Canonical() != first(after.Exports, sameExport(named)).Canonical():
			return fmt.Errorf("%q merges into %q, so its options would apply to that whole export: name that export, or send these subjects to another stream", named, wide)
		}
	}
	return nil
}
