//go:build mutant_damagedlimit

package replica

const heedsDamage = false
