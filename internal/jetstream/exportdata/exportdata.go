// Package exportdata has the values that both ends of an export store and compare: messages, gaps, and the hash chain
// over them. The engine logs them, and package frame carries them.
package exportdata

import "fmt"

// MaxExports is how many exports of one edge a hub takes at a time.
const MaxExports = 256

// RawSuffix ends the destination of a rule's readings in holds and ledgers. No stream's name has a slash.
const RawSuffix = "/raw"

// GapReason says why messages are missing.
type GapReason uint8

// Reasons of a gap.
const (
	// GapRemoved: the stream's limits or a purge removed the messages before they were sent.
	GapRemoved GapReason = 1
	// GapDeleted: they were deleted one by one inside the stream (consumed
	// from a work queue, replaced as the last of a subject, deleted by hand).
	GapDeleted GapReason = 2
	// GapDamaged: the messages are damaged on the edge's disk.
	GapDamaged GapReason = 3
	// GapOther: the messages exist, but their subjects are not exported, or the hub has them already.
	GapOther GapReason = 4
)

func (r GapReason) String() string {
	switch r {
	case GapRemoved:
		return "removed"
	case GapDeleted:
		return "deleted"
	case GapDamaged:
		return "damaged"
	case GapOther:
		return "other"
	}
	return fmt.Sprintf("reason %d", uint8(r))
}

// Gap is a range of consecutive sequences, from First to Last inclusive, that have no messages.
type Gap struct {
	First, Last uint64
	Reason      GapReason
}

// Msg is one message of a batch.
type Msg struct {
	Seq     uint64 // sequence in the edge's stream
	Time    int64  // when the edge stored it, in Unix nanoseconds
	Subject string
	Header  []byte // nil if none
	Data    []byte
}
