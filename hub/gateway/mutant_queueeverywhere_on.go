//go:build mutant_queueeverywhere

package gateway

const mutant = queueEverywhere
