package main

import (
	"strings"
	"testing"
)

func TestMistakesInSigning(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := run(t.Context(), []string{"-new-key", "key"}); err != nil {
		t.Fatal(err)
	}
	for args, want := range map[string]string{
		"-new-key key":                                           "exists",
		"-new-key other -version 1.0.0":                          "usage",
		"-out . -version 1.0.0 -trial 1m":                        "need -sign",
		"-out . -version 1.0.0 -sign missing":                    "missing",
		"-out . -version 1.0.0-rc.1 -sign key":                   "three plain numbers",
		"-out . -version 1.0.0 -sign key -from 1.0.0":            "not above",
		"-out . -version 0.7.0":                                  "refuse each other",
		"-out . -version 1.0.0 -sign key -from 0.1.0":            "no version before",
		"-out . -version 1.0.0 -sign key -trial 0":               "not between",
		"-out . -version 1.0.0 -sign key -targets windows-amd64": "Linux",
	} {
		if err := run(t.Context(), strings.Fields(args)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", args, err, want)
		}
	}
}
