//go:build !mutant_sameincarnation

package export

// sameIncarnation is true in the mutant that starts no new incarnation when edge and hub have
// diverged.
const sameIncarnation = false
