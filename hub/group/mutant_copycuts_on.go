//go:build mutant_copycuts

package group

const copyCuts = true
