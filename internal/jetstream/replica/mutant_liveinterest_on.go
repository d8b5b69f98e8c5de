//go:build mutant_liveinterest

package replica

const byTheLog = false
