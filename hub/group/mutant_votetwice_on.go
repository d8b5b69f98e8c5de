//go:build mutant_votetwice

package group

const voteTwice = true
