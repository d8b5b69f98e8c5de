//go:build !mutant_copy

package origin

// answerEarly does nothing. In the deliberately faulty build mutant_copy, which tests must detect,
// it answers a flow control request before the batch is stored.
func answerEarly(*session, *batch) {}
