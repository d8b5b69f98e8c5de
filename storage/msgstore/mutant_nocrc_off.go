//go:build !mutant_nocrc

package msgstore

// noCRC is true in the mutant that does not verify message checksums.
const noCRC = false
