//go:build !mutant_sameincarnation

package export

// sameIncarnation is true in the test build with a deliberate bug: the export keeps its incarnation
// number although edge and hub have diverged.
const sameIncarnation = false
