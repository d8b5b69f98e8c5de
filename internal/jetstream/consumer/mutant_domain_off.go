//go:build !mutant_domain

package consumer

const applyForeignAcks = false
