//go:build !mutant_keepid

package group

// keepID is true in the mutant that keeps a replica's id after it has lost records.
const keepID = false
