package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestManualListsEveryKey compares the table in docs/reference/configuration.md with the key tables.
func TestManualListsEveryKey(t *testing.T) {
	text, err := os.ReadFile(filepath.Join("..", "..", "docs", "reference", "configuration.md"))
	if err != nil {
		t.Fatal(err)
	}
	var table []string
	for line := range strings.SplitSeq(string(text), "\n") {
		if strings.HasPrefix(line, "| ") {
			// Split the line at every character that cannot be part of a key.
			table = append(table, strings.FieldsFunc(line, func(r rune) bool { return r != '_' && (r < 'a' || r > 'z') })...)
		}
	}
	words := make(map[string]bool)
	for _, w := range table {
		words[w] = true
	}
	for _, p := range []Program{Edge, Hub} {
		d := &decoder{program: p}
		for _, name := range d.known(topKeys(Default())) {
			if !words[name] {
				t.Errorf("docs/reference/configuration.md does not list %s", name)
			}
		}
	}
}
