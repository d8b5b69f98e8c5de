package msgstore

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"petiole/storage"
)

const (
	// maxDonated bounds the bytes of messages that a salvage takes from donors, and holds in memory.
	maxDonated = 64 << 20
	// donationBytes is the size at which [Donate] ends a batch.
	donationBytes = 256 << 10
	// donationErrors is the number of failed reads after which [Donate] gives up.
	donationErrors = 4096
)

// Donor returns the first messages of a span that another replica has intact, ascending, or none.
// That replica must have the same history, so that a sequence names the same message in both.
type Donor func(storage.Span) []storage.Message

// Donate is the other end of a [Donor]. It skips the messages that are damaged in base.
func Donate(base Base, span storage.Span) (list []storage.Message) {
	var size uint64
	for seq, errs := span.First, 0; seq <= span.Last && errs < donationErrors; seq, errs = seq+1, errs+1 {
		err := base.Range(seq, func(m storage.Message) bool {
			if m.Seq > span.Last {
				return false
			}
			m.Subject, m.Header, m.Data = strings.Clone(m.Subject), bytes.Clone(m.Header), bytes.Clone(m.Data)
			list, seq, size = append(list, m), m.Seq+1, size+m.Size()
			return size < donationBytes
		})
		if err == nil {
			break
		}
	}
	return list
}

// askDonors gets the messages that the file has lost from other replicas.
func (s *salvage) askDonors() error {
	for _, donor := range s.donors {
		var lost []storage.Span
		s.missing(func(span storage.Span) bool {
			lost = append(lost, span)
			return true
		})
		for _, span := range lost {
			s.askDonor(donor, span)
		}
	}
	if n := len(s.donated); n > 0 {
		s.damaged("%d damaged messages were copied from other replicas", n)
	}
	slices.SortFunc(s.donated, func(a, b storage.Message) int { return cmp.Compare(a.Seq, b.Seq) })
	return s.ctx.Err()
}

func (s *salvage) askDonor(donor Donor, span storage.Span) {
	for span.First <= span.Last && s.donatedBytes < maxDonated && s.ctx.Err() == nil {
		first := span.First
		for _, m := range donor(span) {
			if m.Seq < span.First || m.Seq > span.Last {
				return
			}
			span.First = m.Seq + 1
			// A donor's file also holds deleted messages. They must not return where the deletions are unknown.
			if !slices.ContainsFunc(s.report.Doubtful, func(d storage.Span) bool { return d.First <= m.Seq && m.Seq <= d.Last }) {
				s.have.add(m.Seq)
				s.donated = append(s.donated, m)
			}
			s.donatedBytes += int64(m.Size())
		}
		if span.First == first {
			return
		}
	}
}
