package traffic

import (
	"strconv"

	"petiole/sync/frame"
)

// Limits on the subscriptions that one end announces to its peer. An entry is one configured live
// subject.
const (
	MaxSubjects = 256  // subjects without a queue group under one entry; beyond that the entry's whole pattern is announced instead
	MaxGroups   = 256  // queue groups under one entry; further ones get nothing
	MaxMembers  = 2048 // pairs of subject and queue group under one entry; beyond that each group is announced with the entry's pattern
	MaxInterest = 512  // limit in bytes on the length of one subscription's subject and queue group together

	// An end announces new subscriptions before it withdraws old ones, so the peer must briefly
	// hold twice the limit for one entry.
	MaxPeerInterest = 2 * (2*MaxSubjects + MaxMembers)
	MaxLinkInterest = 32 << 10 // limit on the subscriptions that the peer may announce under all live subjects together
)

// InterestOp returns the operation that announces a start or an end.
func InterestOp(present bool) frame.InterestOp {
	if present {
		return frame.InterestAdd
	}
	return frame.InterestRemove
}

// ChannelName returns the text with which an announcement names a channel.
func ChannelName(channel uint64) string { return strconv.FormatUint(channel, 10) }
