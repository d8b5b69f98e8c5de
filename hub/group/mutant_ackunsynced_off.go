//go:build !mutant_ackunsynced

package group

// ackUnsynced is true in the mutant that acknowledges entries before they are synced.
const ackUnsynced = false
