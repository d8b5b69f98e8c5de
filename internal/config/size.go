package config

import (
	"fmt"
	"maps"
	"slices"

	"github.com/nats-io/nats-server/v2/conf"
)

// A variable or a file that uses the previous one twice doubles the work, so a few lines could take for ever.
const (
	maxValues     = 5_000_000 // with each variable written out
	bytesPerValue = 100       // a longer text counts as several values
	maxIncludes   = 10_000
	maxDepth      = 100 // of blocks and lists inside each other
)

// parseText parses a text that includes no files.
func parseText(name, text string) (map[string]any, *Problem) {
	tree, err := conf.ParseWithChecks(text)
	if err != nil {
		return nil, syntax(name, err)
	}
	return tree, checkSize(name, tree)
}

// checkSize refuses a tree with more than maxValues. It must precede any other walk of the tree.
func checkSize(path string, tree map[string]any) *Problem {
	left := valueBudget(maxValues)
	for _, name := range slices.Sorted(maps.Keys(tree)) {
		if left.spend(tree[name]) {
			continue
		}
		at := child(value{file: path}, name, tree[name])
		return &Problem{
			File: at.file, Line: at.line,
			What:   fmt.Sprintf("with its variables written out, the configuration has more than %d values", maxValues),
			Remedy: "use fewer variables inside other variables",
		}
	}
	return nil
}

// valueBudget is the number of values that a configuration may still have.
type valueBudget int

// spend subtracts a value and all that it contains. It returns false as soon as the budget is exceeded.
func (b *valueBudget) spend(raw any) bool {
	*b--
	switch raw := unwrap(raw).(type) {
	case string:
		*b -= valueBudget(len(raw) / bytesPerValue)
	case []any:
		for _, item := range raw {
			if !b.spend(item) {
				return false
			}
		}
	case map[string]any:
		for name, item := range raw {
			*b -= valueBudget(len(name) / bytesPerValue)
			if !b.spend(item) {
				return false
			}
		}
	}
	return *b >= 0
}
