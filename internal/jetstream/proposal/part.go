package proposal

import (
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/broker"
)

// Settle tells a receipt what the stream's state machine did with the message. refused is nil if the
// stream has the message. Call it only when the record is durable.
func Settle(part *broker.Part, refused *api.Error) {
	switch {
	case refused == nil:
		part.Stored()
	case stream.Temporary(refused):
		RetryLater(part, refused)
	default:
		part.Fail(broker.Rejected, refused.Description)
	}
}

// RetryLater tells a receipt that the stream has not stored the message, but may do so in a later
// attempt.
func RetryLater(part *broker.Part, why *api.Error) { part.Fail(broker.RetryLater, why.Description) }

// outcome holds the answer for a receipt until [Answers.Flush].
type outcome struct {
	part    *broker.Part
	refused *api.Error
	applied bool // the record reached the stream's state machine
}

func (o outcome) settle() {
	if o.applied {
		Settle(o.part, o.refused)
	} else {
		RetryLater(o.part, o.refused)
	}
}
