//go:build mutant_copy

package origin

// AnswerEarly turns the mutant on: a feed answers flow control before the batch is stored.
var AnswerEarly bool

func answerEarly(s *session, b *batch) {
	if AnswerEarly {
		s.answer(b)
	}
}
