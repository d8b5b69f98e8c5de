package stream

import (
	"errors"
	"math"
	"slices"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// guards reports whether an export protects the messages that its hub does not have yet from
// removal by limits and max_age. For other exports, countLost counts such removals as losses.
func guards(h *hold) bool { return h.Rules&command.HoldLimits != 0 }

// guarded reports whether an export protects a message from removal by limits, because the hub does
// not have it yet.
func (hs *Holds) guarded(seq uint64) bool { return len(hs.list) > 0 && hs.held(seq, guards) }

// exceedsFor reports whether the stream exceeds its limits rather than remove the export's unsent messages.
func (hs *Holds) exceedsFor(h *hold) bool {
	return h.Rules&command.HoldExceeds != 0 && hs.rules >= RulesSixth && hs.cfg.Storage != api.MemoryStorage && hs.cfg.Bucket() == ""
}

// outlastsLimits reports whether the limits must leave a message, because the hub does not have it yet.
func (hs *Holds) outlastsLimits(seq uint64) bool {
	return len(hs.list) > 0 && hs.held(seq, func(h *hold) bool { return guards(h) || hs.exceedsFor(h) })
}

// guardedFrom returns the first sequence that an export protects from maximum age, or
// math.MaxUint64.
func (hs *Holds) guardedFrom() uint64 {
	from := uint64(math.MaxUint64)
	for i := range hs.list {
		if h := &hs.list[i]; (guards(h) || hs.exceedsFor(h) || h.Rules.Keep() > 0) && !hs.firstRules() {
			from = min(from, hs.firstHeld(h))
		}
	}
	return from
}

// firstHeld returns the first message that the stream still keeps for an export.
func (hs *Holds) firstHeld(h *hold) uint64 {
	released := h.released()
	if len(h.Subjects) == 0 {
		return released + 1
	}
	if h.found && h.begins > released && hs.store.Has(h.begins) {
		return h.begins
	}
	from := max(h.begins, released+1)
	msg, err := hs.store.LoadNext(h.filter(), from)
	switch seq, damaged := storage.Damaged(err); {
	case damaged:
		msg.Seq = seq
	case errors.Is(err, storage.ErrEOF):
		h.begins, h.found = hs.store.State().Last+1, false
		return math.MaxUint64
	case err != nil:
		return from
	}
	h.begins, h.found = msg.Seq, true
	return msg.Seq
}

// guardsNew reports whether an export would protect a new message on a subject from removal by the
// stream's limits.
func (hs *Holds) guardsNew(subject string) bool {
	return slices.ContainsFunc(hs.list, func(h hold) bool { return guards(&h) && h.covers(subject) })
}

// guardsAny reports whether an export protects its messages from removal by the stream's limits.
func (hs *Holds) guardsAny() bool {
	return slices.ContainsFunc(hs.list, func(h hold) bool { return guards(&h) })
}

// countLost counts for each export the messages from first through last that its hub does not have yet.
func (hs *Holds) countLost(first, last uint64) {
	for i := range hs.list {
		h := &hs.list[i]
		from := max(first, h.Through+1)
		if from > last {
			continue
		}
		n := uint64(1)
		if first < last {
			n = hs.store.NumIn(h.filter(), []storage.Span{{First: from, Last: last}})
		} else if !hs.lacks(first, func(o *hold) bool { return o == h }) {
			n = 0
		}
		if n > 0 {
			h.lost, h.lostAt, hs.dirty = h.lost+n, last, true
		}
	}
}
