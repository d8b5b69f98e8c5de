//go:build !mutant_damagedlimit

package replica

// heedsDamage is false in the mutant build. Its replicas keep applying records despite damaged
// messages, so that damage changes what limits remove.
const heedsDamage = true
