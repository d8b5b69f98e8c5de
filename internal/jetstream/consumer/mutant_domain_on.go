//go:build mutant_domain

package consumer

// applyForeignAcks plants a fault: an acknowledgement for another domain counts as a local one.
const applyForeignAcks = true
