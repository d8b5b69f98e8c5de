package export

import (
	"slices"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/exportdata"
	"petiole/storage"
)

// A stream may have messages on subjects that are not exported. The cursor sends consecutive
// messages of that kind as one gap with the reason GapOther, which does not count as a loss. While
// only such messages arrive, the cursor sends nothing until maxPassed of them have accumulated.

// subjectFilter skips messages that are not exported.
type subjectFilter struct {
	only    []string // subjects exported; nil: all
	through uint64   // the sequences after the cursor's last batch, up to and including this one, have been skipped
	lost    func() uint64
}

// SetLost sets a function that returns how many unsent messages of the export the stream's limits
// have removed. Any further sequences missing from the start of the stream are then taken to have
// had subjects that are not exported.
func (c *Cursor) SetLost(lost func() uint64) { c.filter.lost = lost }

// maxPassed is the number of skipped sequences after which the cursor reports them to the hub as a
// gap, even if no exported message follows. This bounds how many must be read again after a
// restart.
const maxPassed = 1 << 14

func (s *subjectFilter) takes(subj string) bool {
	return s.only == nil || slices.ContainsFunc(s.only, func(p string) bool { return subject.Matches(p, subj) })
}

// pass skips the sequences up to last, which hold no message. Those that may have held an exported
// message become gaps that count as missing.
func (c *Cursor) pass(last, first uint64) {
	from := max(c.b.Through(), c.filter.through) + 1
	if from > last {
		return
	}
	if gone := min(last, first-1); from <= gone && c.filter.lost != nil {
		c.filter.through = gone - min(c.filter.lost(), gone+1-from)
		c.gap(gone, first)
		c.pass(last, 0)
		return
	}
	l, reports := c.src.(LossReporter)
	reached := func(s storage.Span) bool { return s.First <= last }
	if from < first || reports && slices.ContainsFunc(l.Lost(from), reached) {
		c.gap(last, first)
		return
	}
	c.filter.through = last
}

// end handles the sequences that remain up to last, the end of the stream. If none of them holds an
// exported message, it may postpone reporting them to the hub as a gap.
func (c *Cursor) end(last, first uint64) {
	if c.filter.only == nil {
		c.gap(last, first)
		return
	}
	c.pass(last, first)
	if !c.b.Empty() || c.filter.through >= c.next+maxPassed {
		c.gap(c.filter.through, first)
	}
}

// Ahead returns the first sequence that the cursor has not examined.
func (c *Cursor) Ahead() uint64 { return max(c.next, c.filter.through+1) }

// filteredChain returns a function that recomputes the hash chain, skipping unexported subjects as
// a cursor does. A mismatch does not prove that edge and hub have different messages: the export
// may have had other subjects when the batch was sent.
func filteredChain(src Source, only []string) Recompute {
	var ch exportdata.Chainer
	s := subjectFilter{only: only}
	return func(from exportdata.ChainPoint, through uint64, h exportdata.Hash) (exportdata.Chain, bool, error) {
		ch.Hash = h
		at, passed, chain := from.Through, from.Through, from.Chain
		flush := func() {
			if passed > at {
				chain = ch.Gap(chain, exportdata.Gap{First: at + 1, Last: passed, Reason: exportdata.GapOther})
				at = passed
			}
		}
		err := src.Range(at+1, func(m storage.Message) bool {
			if m.Seq != passed+1 || m.Seq > through {
				return false
			}
			passed = m.Seq
			if s.takes(m.Subject) {
				passed--
				flush()
				passed = m.Seq
				chain, at = ch.Msg(chain, m.Seq, m.Subject, m.Header, m.Data), m.Seq
			}
			return passed < through
		})
		flush()
		if _, damaged := storage.Damaged(err); damaged {
			err = nil // treat a damaged message as no longer stored
		}
		return chain, at == through, err
	}
}
