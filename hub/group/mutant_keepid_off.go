//go:build !mutant_keepid

package group

// keepID is true in the mutant that goes on under its id after a loss.
const keepID = false
