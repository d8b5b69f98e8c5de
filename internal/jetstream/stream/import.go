package stream

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// An import is an edge's mirror of a hub's stream. Its stored configuration has no limits, TTLs or
// rollups, so it removes only the messages that its Copy records name; see sync/imports/README.md.

// followsRemovals reports whether the stream removes what its origin has removed.
func (m *Machine) followsRemovals() bool {
	return m.cfg.Import != nil || m.rules >= RulesFifth && m.cfg.IsReplicatedImport()
}

// raiseFloor removes the messages of the subject name whose sequences are below floor.
func (m *Machine) raiseFloor(name string, floor uint64) error {
	s, ok := m.store.Subject(name)
	if !ok || s.First >= floor {
		return nil
	}
	if err := m.remove(s.First); err != nil { // usually only this one message has to go, and removing it alone is cheaper than removing a range
		return err
	}
	s, _ = m.store.Subject(name)
	if s.First >= floor {
		return nil
	}
	_, err := m.removeRange(name, floor, 0, func() (uint64, error) { return m.store.Trim(name, floor, s.Msgs) })
	return err
}

// followRemovals removes the messages that the fields First and Drop of a Copy record name. If
// there are more than one record may remove, it stops early and sets r.Unfinished.
func (m *Machine) followRemovals(c *command.Copy, r *Result) (err error) {
	left := m.removalBatch()
	if st := m.store.State(); st.Msgs > 0 && c.First > st.First {
		r.Unfinished = c.First <= st.Last && m.count("", c.First) > left
		if r.Unfinished {
			r.Removed, err = m.purged(m.store.Trim("", c.First, left))
		} else {
			r.Removed, err = m.doPurge("", c.First, 0)
		}
		if err != nil {
			return fmt.Errorf("removing the messages below %d: %w", c.First, err)
		}
	}
	for _, span := range c.Drop {
		for seq := span.First; seq <= span.Last; seq++ {
			if seq, err = m.nextStored(seq); err != nil {
				return err
			}
			if seq == 0 || seq > span.Last {
				break
			}
			if r.Removed >= left {
				r.Unfinished = true
				return nil
			}
			if err := m.remove(seq); err != nil {
				return err
			}
			r.Removed++
		}
	}
	return nil
}

// giveUp removes about the given number of bytes from the beginning of an import. Its consumers keep
// their positions, because the messages will return.
func (m *Machine) giveUp(bytes uint64, r *Result) (err error) {
	if st := m.store.State(); bytes >= st.Bytes {
		r.Removed, err = m.purged(m.store.Purge("", 0, 0))
	} else {
		r.Removed, err = m.purged(m.store.Trim("", 0, min(bytes/(st.Bytes/st.Msgs)+1, m.removalBatch())))
	}
	return err
}

// checkExpectedMsgs refuses a write through an import unless it meets [api.HeaderExpectedMsgs].
func (m *Machine) checkExpectedMsgs(value string) *api.Error {
	want, name, _ := strings.Cut(value, " ")
	if s, _ := m.store.Subject(name); strconv.FormatUint(s.Msgs, 10) != want {
		return api.ErrStreamStoreFailed.With("err", fmt.Sprintf("the hub has %d of the object's %.20s chunks; put the object again", s.Msgs, want))
	}
	return nil
}

// nextStored returns the lowest sequence at or after seq that has a message, or 0 if there is none.
func (m *Machine) nextStored(seq uint64) (uint64, error) {
	if m.store.Has(seq) {
		return seq, nil
	}
	msg, err := m.store.LoadNext(storage.Filter{}, seq)
	if bad, damaged := storage.Damaged(err); damaged {
		return bad, nil
	}
	if errors.Is(err, storage.ErrEOF) {
		return 0, nil
	}
	return msg.Seq, err
}
