package uplinkcli

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"petiole/internal/fleet/plan"
)

func TestRegainedHoldEndsNoEntry(t *testing.T) {
	const held = "every=10s hold=1h stats=last"
	planOf := func(rule string) *plan.Plan {
		x := plan.Export{
			Subjects: []string{"run.>"}, To: "RUN",
			Reduce: rule,
		}
		return &plan.Plan{Exports: []plan.Export{x}}
	}
	for rules, warns := range map[[2]string]bool{{plan.WithoutHold(held), held}: false, {held, plan.WithoutHold(held)}: true} {
		var out strings.Builder
		cmd := &cobra.Command{}
		cmd.SetErr(&out)
		if warnOfEndedEntries(cmd, planOf(rules[0]), planOf(rules[1])); (out.Len() > 0) != warns {
			t.Errorf("%q: the warning is %q", rules, out.String())
		}
	}
}
