//go:build mutant_replyinterest

package gateway

const mutant = replyByInterest
