//go:build mutant_applyearly

package group

const applyEarly = true
