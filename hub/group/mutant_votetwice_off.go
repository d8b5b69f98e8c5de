//go:build !mutant_votetwice

package group

// voteTwice is true in the mutant that forgets its vote in a restart.
const voteTwice = false
