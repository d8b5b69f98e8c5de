//go:build mutant_ackunsynced

package group

const ackUnsynced = true
