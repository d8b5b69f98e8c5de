//go:build !mutant_copycuts

package group

// copyCuts enables a deliberate bug for tests: when the log is replayed, an entry that trimming has
// copied to the log's end wrongly discards all entries with higher indexes.
const copyCuts = false
