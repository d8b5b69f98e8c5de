//go:build !mutant_liveinterest

package replica

// byTheLog is false in the mutant build, in which the live machine decides retention instead of the
// logged machine.
const byTheLog = true
