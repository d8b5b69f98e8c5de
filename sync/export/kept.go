package export

import (
	"encoding/binary"
	"log/slog"
	"slices"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// An export whose backlog passes to heirs loses its hold on the capture stream. It may return, and a restored
// hub may then lack what it had delivered. So a hold that belongs to no export, the keeper, keeps those
// messages meanwhile, whatever the heirs keep. A returning export takes the keeper's place, and lists the
// backlog in [State.Reduced]. Each step is repeated after a crash, because the hold that causes it ends last.

func isKeeper(h *Hold) bool { return strings.HasSuffix(h.To, handedOver) }

// wasHandedOver reports whether src is a capture stream whose backlog has passed to other exports.
func wasHandedOver(src Source) bool {
	st, ok := src.(Tallier)
	return ok && strings.HasSuffix(st.Config().Metadata[jetstream.MetaExport], handedOver)
}

func deliveredKey(st *jetstream.Stream, to string) string { return "delivered/" + Key(st.UID(), to) }

// deliveredBefore returns the position at which an export last handed its backlog over, or 0. After a power
// cut, its state may have an earlier one.
func deliveredBefore(states StateStore, st *jetstream.Stream, to string) uint64 {
	b, _ := states.Get(deliveredKey(st, to)) // without it, the state decides
	through, _ := binary.Uvarint(b)
	return through
}

// keepDelivered sets the keeper for a removed export. Call it before old is narrowed or ended.
func (s locator) keepDelivered(st *jetstream.Stream, old *Hold, states StateStore) error {
	have := st.State()
	if !wasHandedOver(st) || old.Rules.Keep() == 0 || old.Through < have.First || plan.IsRawRow(old.To) {
		return nil
	}
	keeper := Hold{To: old.To + handedOver, Subjects: old.Subjects, Rules: old.Rules, Through: have.Last}
	if _, held := holdFor(st, keeper.To); held {
		return nil
	}
	_ = states.Put(deliveredKey(st, old.To), binary.AppendUvarint(nil, old.Through)) // a full disk must not stop the handover
	return s.edit.Hold(st, &keeper)
}

// reclaim lets the exports that have returned send again what they had delivered from st. Call it after
// handOver, and while no exporter runs.
func (s locator) reclaim(st *jetstream.Stream, states StateStore, log *slog.Logger) error {
	for i := range s.choices {
		c := &s.choices[i]
		if c.account() != st.Account() || plan.IsRawRow(c.To) || s.named(st.Account(), st.Name(), c.To) {
			continue
		}
		keeper, kept := holdFor(st, c.To+handedOver)
		own, held := holdFor(st, c.To)
		var err error
		switch {
		case kept && held:
			err = s.widenHold(st, &own, shareOf(c, st, &keeper), states)
		case kept, !held && captureOf(st) == c.To+handedOver: // releases up to 0.5 set no keeper
			err = s.holdDelivered(st, c, shareOf(c, st, &keeper), states, log)
		}
		if err == nil && kept {
			keeper.Rules = command.HoldEnds
			err = s.edit.Hold(st, &keeper)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// holdDelivered gives c a hold at the end of st, if st still has messages that c has delivered.
func (s locator) holdDelivered(st *jetstream.Stream, c *SubjectExport, subjects []string, states StateStore, log *slog.Logger) error {
	state, known := formerState(states, st.UID(), c.To)
	if !known || len(subjects) == 0 {
		return nil
	}
	n, first := st.Pending(subjects, 0)
	if n == 0 || first.Seq > max(state.Acknowledged(), deliveredBefore(states, st, c.To)) {
		return nil
	}
	h := c.Hold(&Location{Only: subjects, Captured: true})
	h.Through = st.State().Last
	rejoin(states, st, c.To, h.Through, log)
	return s.edit.Hold(st, &h)
}

// widenHold adds subjects to a hold that has only a part of the backlog. Heirs have taken the backlog on
// these subjects.
func (s locator) widenHold(st *jetstream.Stream, h *Hold, subjects []string, states StateStore) error {
	added := slices.DeleteFunc(slices.Clone(subjects), func(subj string) bool { return subject.Within(subj, h.Subjects) })
	if len(h.Subjects) == 0 || len(added) == 0 {
		return nil
	}
	had, _ := LoadReduced(states, st.UID(), h.To) // a damaged list is replaced
	var list Repeats
	err := storage.RangeIntact(st, 1, func(m storage.Message) bool {
		inherited := m.Seq > h.Through && subject.Within(m.Subject, added) && !subject.Within(m.Subject, h.Subjects)
		if had.within(m.Seq, m.Seq) || inherited {
			list.add(m.Seq)
		}
		return true
	})
	if err != nil {
		return err
	}
	if err := saveReduced(states, st.UID(), h.To, &list); err != nil {
		return err
	}
	rest := slices.DeleteFunc(slices.Clone(h.Subjects), func(subj string) bool { return subject.Within(subj, added) })
	h.Subjects = append(rest, added...)
	return s.edit.Hold(st, h)
}
