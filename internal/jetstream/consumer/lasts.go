package consumer

import (
	"slices"

	"petiole/internal/jetstream/api"
	"petiole/storage"
)

// Lasts lists the last message of each subject that a consumer selects.
type Lasts struct {
	seqs    []uint64 // ascending
	through uint64   // the stream's last sequence when the search began
}

// Len returns the number of messages in the list.
func (l *Lasts) Len() int { return len(l.seqs) }

// NeedsLasts reports whether a new consumer needs the list of each subject's last message (see
// [Lasts]). It needs none if the stream keeps one message per subject, because every stored message
// is then the last of its subject.
func NeedsLasts(cfg *api.ConsumerConfig, stream *api.StreamConfig) bool {
	return cfg.DeliverPolicy == api.DeliverLastPerSubject && stream.MaxMsgsPer != 1
}

// FindLasts returns the last message of each subject that matches the patterns. The stream may
// change during the scan. A subject that gets a new message meanwhile may be omitted, because the
// consumer delivers that message anyway, after those in the list.
func FindLasts(msgs Messages, patterns []string) *Lasts {
	if len(patterns) == 0 {
		patterns = []string{""}
	}
	l := &Lasts{through: msgs.State().Last}
	for _, p := range patterns {
		msgs.Subjects(p, func(_ string, s storage.SubjectState) bool {
			if s.Last <= l.through {
				l.seqs = append(l.seqs, s.Last)
			}
			return true
		})
	}
	slices.Sort(l.seqs)
	l.seqs = slices.Compact(l.seqs)
	return l
}
