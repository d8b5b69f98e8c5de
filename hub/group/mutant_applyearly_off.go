//go:build !mutant_applyearly

package group

// applyEarly enables a deliberate bug for tests: entries are applied before they are committed.
const applyEarly = false
