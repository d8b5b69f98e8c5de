//go:build !mutant_applyearly

package group

// applyEarly is true in the mutant that applies entries before they are committed.
const applyEarly = false
