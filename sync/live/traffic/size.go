package traffic

import "petiole/internal/nats/broker"

// PartSize bounds the bytes of messages that a lane's writer copies into its own buffer at a time.
// The rest of a large message stays in memory that is shared with other links. Such a frame fits into one
// piece of the window.
const PartSize = 31 << 10

// Limits, in bytes, on the parts of a message that max_payload does not cover.
const (
	maxSubjectBytes = 64 << 10  // for all subjects of the message together
	headerRoom      = 64 << 10  // for the headers that a server adds to a reply or to a consumer's delivery
	MaxEnvelope     = 512 << 10 // for everything besides the payload: subjects, added headers, queue groups and length fields
)

// Exceeds reports whether the message is too large for an end with that max_payload.
func Exceeds(m *broker.LeafMsg, answer bool, maxPayload int) bool {
	payload := len(m.Header) + len(m.Data)
	if m.Size()-payload > maxSubjectBytes {
		return true
	}
	if answer || len(m.To) > 0 {
		payload -= headerRoom
	}
	return payload > maxPayload
}
