//go:build mutant_beforeend

package gateway

const mutant = sendBeforeEnd
