package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

func TestTopicsInFlags(t *testing.T) {
	for _, c := range []struct{ args, want, advice string }{
		{"--export|topic iotgateway=KEP|--export|topic +/events/rpc=S", "[iotgateway=KEP *.events.rpc=S] []", ""},
		{"--export|topic a=1, b/#=S", "[a=1,/20b.>,a=1,/20b=S] []", ""},
		{"--up|topic spBv1.0/#|--down|topic a, b|--broadcast|topic c/+", "[] [up spBv1//0.> up spBv1//0 down a,/20b broadcast c.*]", ""},
		{"--up|topic a/#|--up|b.#", "[] [up a.> up a up b.#]", `write "b.>"`},
		{"--export|topic a/#=A|--reduce|none|--export|topic b/#=B|--reduce|changes", "[a.>,a=A b.>=B] []", `omits its parent "b"`},
	} {
		var flags rightsFlags
		var advice strings.Builder
		cmd := &cobra.Command{}
		cmd.SetErr(&advice)
		flags.define(cmd)
		if err := cmd.ParseFlags(strings.Split(c.args, "|")); err != nil {
			t.Fatal(err)
		}
		flags.warn(cmd)
		r, err := flags.invitation()
		if got := fmt.Sprint(r.Exports, r.Live); err != nil || got != c.want {
			t.Errorf("%s: got %s, %v", c.args, got, err)
		}
		if got := advice.String(); !strings.Contains(got, c.advice) || strings.Count(got, "\n") != min(len(c.advice), 1) {
			t.Errorf("%s: the advice is %q", c.args, got)
		}
	}
}
