//go:build !mutant_liveinterest

package replica

// byTheLog is false in the mutant build, which plants a fault: the consumer machine that serves
// clients decides which messages the stream keeps, instead of the machine that applies log records.
const byTheLog = true
