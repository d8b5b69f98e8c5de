package stream

import (
	"errors"
	"fmt"
	"slices"

	"petiole/internal/jetstream/api"
	"petiole/storage"
)

// Each message of an atomic batch is checked against the stream as it was before the batch. So
// several messages may each seem to fit by replacing or displacing the same old message. admitSum
// checks the batch as a whole to catch that.

// maxPushedOut limits how many old messages admitSum reads. A batch that would displace more old
// messages than this is accepted without a full check.
const maxPushedOut = 16 << 10

// growth is a change in a stream's size. It may be negative.
type growth struct{ msgs, bytes int64 }

func (g *growth) add(sign int64, size uint64) {
	g.msgs, g.bytes = g.msgs+sign, g.bytes+sign*int64(size)
}

// admitSum returns the limit that an atomic batch exceeds as a whole. The check matters only if the
// stream may not remove old messages to make space. Records replayed under RulesSecond or earlier
// skip it.
func (m *Machine) admitSum(list []prepared) (limit, error) {
	discardsOld := m.cfg.Discard != api.DiscardNew
	if m.rules <= RulesSecond || len(list) < 2 || m.cfg.MaxMsgs <= 0 && m.cfg.MaxBytes <= 0 ||
		discardsOld && !m.holds.guardsAny() {
		return "", nil
	}
	g, replaced, err := m.growthOf(list)
	if err != nil || !discardsOld || m.outgrows(g) == "" {
		return m.outgrows(g), err
	}
	blocked, read := false, 0
	err = storage.RangeIntact(m.store, 0, func(msg storage.Message) bool {
		read++
		if replaced[msg.Seq] {
			return true
		}
		blocked = m.holds.guarded(msg.Seq)
		if !blocked {
			g.add(-1, msg.Size())
		}
		return !blocked && m.outgrows(g) != "" && read < maxPushedOut
	})
	if err != nil {
		return "", fmt.Errorf("reading the messages that a batch pushes out: %w", err)
	}
	// Once no old messages are left, limits would remove the batch's own first messages. That is
	// not allowed if an export requires the stream to keep them until the hub has them.
	if blocked || read < maxPushedOut && slices.ContainsFunc(list, func(p prepared) bool { return m.holds.guardsNew(p.msg.Subject) }) {
		return m.outgrows(g), nil
	}
	return "", nil
}

// outgrows returns the limit that the stream would exceed after growing by g. If the stream already
// exceeds a limit, only further growth counts as exceeding it.
func (m *Machine) outgrows(g growth) limit {
	switch st := m.store.State(); {
	case m.cfg.MaxMsgs > 0 && g.msgs > 0 && int64(st.Msgs)+g.msgs > m.cfg.MaxMsgs:
		return maxMsgs
	case m.cfg.MaxBytes > 0 && g.bytes > 0 && int64(st.Bytes)+g.bytes > m.cfg.MaxBytes:
		return maxBytes
	}
	return ""
}

// growthOf returns how much a batch would grow the stream once the per-subject limit has removed
// older messages. It also returns the sequences of the stored messages that this limit would
// remove.
func (m *Machine) growthOf(list []prepared) (g growth, replaced map[uint64]bool, err error) {
	sizes, last := map[string][]uint64{}, m.store.State().Last
	for i := range list {
		if msg := &list[i].msg; m.holds.wanted(last+uint64(i)+1, msg.Subject) {
			sizes[msg.Subject] = append(sizes[msg.Subject], msg.Size())
			g.add(1, msg.Size())
		}
	}
	if m.cfg.MaxMsgsPer <= 0 {
		return g, nil, nil
	}
	replaced = map[uint64]bool{}
	for subject, added := range sizes {
		ss, _ := m.store.Subject(subject)
		surplus := max(min(int64(ss.Msgs)+int64(len(added))-m.cfg.MaxMsgsPer, int64(len(added))), 0)
		old := min(surplus, int64(ss.Msgs))
		for from, n := ss.First, old; n > 0; n-- {
			msg, err := m.store.LoadNext(storage.Named(subject), from)
			if seq, damaged := storage.Damaged(err); damaged {
				msg = storage.Message{Seq: seq}
			} else if errors.Is(err, storage.ErrEOF) {
				break
			} else if err != nil {
				return g, nil, fmt.Errorf("loading the first messages of %q: %w", subject, err)
			}
			g.add(-1, msg.Size())
			replaced[msg.Seq], from = true, msg.Seq+1
		}
		for _, size := range added[:surplus-old] {
			g.add(-1, size)
		}
	}
	return g, replaced, nil
}
