package main

import (
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"strings"
	"testing"
)

// The manual's dry runs of the files in testdata print what the manual shows.
func TestManualTriesRules(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("the examples need a Unix shell")
	}
	tryExamples(t, "summaries.md")
	tryExamples(t, "readings.md")
	tryExamples(t, "sparkplug.md")
}

func tryExamples(t *testing.T, name string) {
	page, err := os.ReadFile("../../docs/reference/" + name)
	if err != nil {
		t.Fatal(err)
	}
	examples := regexp.MustCompile(`(?m)^    \$ petiole-(edge export try .*)\n((?:    [^$].*\n)+)`).FindAllStringSubmatch(string(page), -1)
	if len(examples) == 0 {
		t.Fatal("the page has no example")
	}
	for _, example := range examples {
		command, shown := example[1], example[2]
		cmd := exec.CommandContext(t.Context(), "sh", "-c", command) // TestMain has put edge on the path
		cmd.Dir = "../.."
		out, err := cmd.CombinedOutput()
		for line := range strings.Lines(shown) {
			if err != nil || !strings.Contains(string(out), strings.TrimLeft(line, " ")) {
				t.Fatalf("%s: %v\n%s\nlacks %s", command, err, out, line)
			}
		}
	}
}
