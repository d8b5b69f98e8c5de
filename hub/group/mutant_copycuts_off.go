//go:build !mutant_copycuts

package group

// copyCuts is true in the mutant that lets a copied entry cut off its successors.
const copyCuts = false
