//go:build mutant_ledger

package fleet

// Omitted names the count that ledgers leave out. One build serves all mutants.
var Omitted string

// Omits reports whether ledgers leave out the count.
func Omits(count string) bool { return count == Omitted }
