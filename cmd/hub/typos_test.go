package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"petiole/hub/fleet/commands/planning"
	"petiole/internal/config"
	"petiole/internal/fleet/invite"
	"petiole/internal/fleet/plan"
)

// A value means the same in a flag and in a file, and gets the same advice.
func TestFlagsAndFilesAgree(t *testing.T) {
	describe := func(exports []config.Export, live []plan.Live) string { return fmt.Sprint(exports, live) }
	for _, c := range []struct {
		subjects, prefix, keep, advice string
		valid                          bool
	}{
		{"pos.>", "a", "7d", "", true},
		{"pos.>,stock.*", "a.b", "90m", "", true},
		{"pos.>, stock.>", "a", "7d", "", true},
		{"pos.#", "a", "7d", `write "pos.>"`, true},
		{"pos>", "a", "7d", `write "pos.>"`, true},
		{"'pos.>'", "a", "7d", `write "pos.>"`, true},
		{"pos.>", "a/b", "7d", `write "a.b"`, true},
		{"pos..a", "a", "7d", "", false},
		{"pos.>", "a.*", "7d", "", false},
		{"pos.>", "a b", "7d", "", false},
		{"pos.>", "a", "7", "", false},
		{"pos.>", "a", "0d", "", false},
	} {
		var flags rightsFlags
		var flagAdvice strings.Builder
		cmd := &cobra.Command{}
		cmd.SetErr(&flagAdvice)
		flags.define(cmd)
		if err := cmd.ParseFlags([]string{"--export", c.subjects + "=S", "--up", c.subjects, "--prefix", c.prefix, "--keep", c.keep}); err != nil {
			t.Fatal(err)
		}
		flags.warn(cmd)
		rights, flagErr := flags.invitation()
		if flagErr == nil {
			flagErr = planning.CheckRights(&rights)
		}

		path := filepath.Join(t.TempDir(), "edge.conf")
		text := fmt.Sprintf("exports: [{ subjects: %s, to: S, prefix: %q, keep: %q }], live: [{ up: %[1]s, prefix: %[2]q }]", invite.Literal(c.subjects), c.prefix, c.keep)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		file, fileErr := config.Load(path, config.Edge)
		if (flagErr == nil) != c.valid || (fileErr == nil) != c.valid {
			t.Errorf("%+v: the flags give %v, the file %v", c, flagErr, fileErr)
		}
		if flagErr != nil || fileErr != nil {
			continue
		}
		exports, _ := config.ParseExports(rights.Exports) // planning.CheckRights has accepted them
		if a, b := describe(exports, rights.Live), describe(file.Exports, file.Link.Live); a != b {
			t.Errorf("%+v: the flags mean %s, the file %s", c, a, b)
		}
		for _, advice := range []string{flagAdvice.String(), (&config.Error{Problems: file.Warnings}).Error()} {
			if !strings.Contains(advice, c.advice) || c.advice == "" && advice != "" {
				t.Errorf("%+v: the advice is %q", c, advice)
			}
		}
	}
}

func TestFlagSlips(t *testing.T) {
	for args, want := range map[string]string{
		"--keep|30d|--export|a.>=A|--keep|1h|--export|b.>=B": `--keep is given as ["30d" "1h"]`,
		"--export|a.>=A|--keep|30d|--export|b.>=B|--keep|1h": "",
		"--export|a.>=A|--keep|1h|--export|b.>=B|--keep|1h":  "",
		"--subscribe|a.> b.>":                                "each of a.>, b.>",
		"--subscribe|a.> workers":                            "",
		"--streams|A;B":                                      "each of A, B",
		"--streams|[A,B]":                                    `write "A"`,
		"--streams|{name},B":                                 "",
		"--export|A,B=S":                                     "is a list of subjects, not of streams",
		"--export|a,b.c=S":                                   "",
		"--export|a;b=S":                                     "each of a, b",
		"--up|${name}.x":                                     `write "{name}.x"`,
		"--import|A,B":                                       "each of A, B",
		"--export|a.>=A,B":                                   "is one stream",
	} {
		var flags rightsFlags
		var advice strings.Builder
		cmd := &cobra.Command{}
		cmd.SetErr(&advice)
		flags.define(cmd)
		if err := cmd.ParseFlags(strings.Split(args, "|")); err != nil {
			t.Fatal(err)
		}
		flags.warn(cmd)
		if got := advice.String(); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s: the advice is %q, want %q", args, got, want)
		}
	}
}
