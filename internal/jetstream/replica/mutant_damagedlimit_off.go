//go:build !mutant_damagedlimit

package replica

// heedsDamage is false in the mutant whose replicas go on over damaged messages, so that these
// decide what limits remove.
const heedsDamage = true
