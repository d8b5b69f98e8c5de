// Package seeded fixes the random seed of the property tests in any package that imports it. Those
// tests then try the same cases in every run, so a change fails them only if it breaks something.
// Use -rapid.seed to try other cases.
package seeded

import (
	"flag"

	_ "pgregory.net/rapid" // registers the flag
)

func init() {
	if err := flag.Set("rapid.seed", "1"); err != nil {
		panic(err)
	}
}
