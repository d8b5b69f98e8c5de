//go:build !mutant_copycuts

package group

// copyCuts enables a deliberate bug for tests: when the log is replayed, a copy of an entry
// discards the entries after it.
const copyCuts = false
