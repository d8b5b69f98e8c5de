//go:build mutant_gatewayloop

package gateway

const mutant = sendOn
