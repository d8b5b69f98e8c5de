//go:build !mutant_joinsynced

package wal

// joinSynced is true in the mutant that adds records to a batch while that batch is being synced.
const joinSynced = false
