//go:build !mutant_ackunsynced

package group

// ackUnsynced enables a deliberate bug for tests: entries are acknowledged before they are synced.
const ackUnsynced = false
