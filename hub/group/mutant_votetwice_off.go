//go:build !mutant_votetwice

package group

// voteTwice enables a deliberate bug for tests: a replica forgets its vote in a restart.
const voteTwice = false
