package main

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"petiole/hub/fleet/registry"
)

// An invitation, a change and a replacement give each entry the same options.
func TestOptionsFollowTheirEntries(t *testing.T) {
	for args, want := range map[string]string{
		"--export a.>=A --reduce changes --export b.>=B --reduce none --origin": "export a.>=A (origin, reduce 'changes')|export b.>=B (origin)",
		"--export a.>=A --keep 1d --export b.>=B":                               "export a.>=A (keep 1d)|export b.>=B (keep 1d)",
		"--export a.>=A --export b.>=B --keep 1d --keep 2d":                     "export a.>=A (keep 2d)|export b.>=B (keep 2d)",
		"--export a.>=A --keep 1d --export b.>=B --keep 2d --export c.>=C":      "export a.>=A (keep 2d)|export b.>=B (keep 2d)|export c.>=C (keep 2d)",
		"--export a.>=A --keep 1d --up u --export b.>=B --keep 2d":              "export a.>=A (keep 1d)|export b.>=B (keep 2d)|up u",
		"--down d,e --priority low --up u --priority high":                      "up u (priority high)|down d (priority low)|down e (priority low)",
		"--export a.>=A --prefix p --down d --prefix q":                         "export a.>=A (prefix p)|down d (prefix q)",
		"--import KV_A --protect --import B --protect=false":                    "import KV_A (protect)|import B (protect false)",
		"--import KV_N --as P --import J --as K":                                "import KV_N (as KV_P)|import J (as K)",
		"--export a.>=A --export a.b=B --inside":                                "export a.>=A (except a.b)|export a.b=B",
	} {
		var flags rightsFlags
		cmd := &cobra.Command{}
		flags.define(cmd)
		if err := cmd.ParseFlags(strings.Fields(args)); err != nil {
			t.Fatal(err)
		}
		invited, err := flags.invitation()
		edit := flags.options()
		edit.Entries, _ = flags.entries() // invitation has reported its error
		set, setErr := edit.Apply("shop", registry.Rights{})
		for how, r := range map[string]registry.Rights{"invite": invited, "set": set, "replace": edit.Succeed(set, invited)} {
			if got := strings.Join(r.Plan.Lines(), "|"); got != want || err != nil || setErr != nil {
				t.Errorf("%s %s: %s, %v, %v", how, args, got, err, setErr)
			}
		}
	}
}
