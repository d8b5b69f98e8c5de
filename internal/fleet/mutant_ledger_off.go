//go:build !mutant_ledger

package fleet

// Omits reports whether ledgers leave out the named count. That happens only in the mutant build.
func Omits(string) bool { return false }
