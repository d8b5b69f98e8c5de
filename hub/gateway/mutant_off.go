//go:build !mutant_gatewayloop && !mutant_replyinterest && !mutant_queueeverywhere && !mutant_beforeend

package gateway

const mutant = 0
