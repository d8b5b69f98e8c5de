//go:build !mutant_ledger

package fleet

// Omits is true in the mutant for the one count that its ledgers leave out.
func Omits(string) bool { return false }
