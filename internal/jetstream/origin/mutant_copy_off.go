//go:build !mutant_copy

package origin

// answerEarly does nothing. In the mutant it answers flow control before the batch is stored.
func answerEarly(*session, *batch) {}
