package registry

import (
	"fmt"
	"slices"
	"strings"

	"petiole/internal/fleet/plan"
)

// wildcardWarnings says what may surprise in exports with a leading wildcard.
func (r *Rights) wildcardWarnings() (warnings []string) {
	for _, x := range r.Exports {
		if slices.Contains(x.Subjects, ">") {
			warnings = append(warnings, plan.AnswersRequests+"; if the edge's clients send requests, export narrower subjects")
		}
		if x.Reduce == "" {
			continue
		}
		if left := x.SetAmong(r.Exports).Except[len(x.Except):]; len(left) > 0 {
			warnings = append(warnings, fmt.Sprintf("the rule of %q does not apply to %s, which other exports take", x, strings.Join(left, ", ")))
		}
	}
	return warnings
}
