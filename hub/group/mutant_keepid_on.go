//go:build mutant_keepid

package group

const keepID = true
