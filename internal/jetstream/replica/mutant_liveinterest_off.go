//go:build !mutant_liveinterest

package replica

// byTheLog is false in the mutant in which the consumer that serves, and not what the log has
// of it, decides which messages a stream keeps.
const byTheLog = true
