package storage

import (
	"fmt"
	"slices"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// upstream is the name of the simulated export, for which streams keep messages until the hub has
// them.
const upstream = "UP"

// hold simulates an export on a random stream. It makes the stream start keeping messages for the
// export, reports further messages as stored at the hub, or ends the export.
func (s *sim) hold() {
	st := s.pick(func(st *mstream) bool { return slices.Contains([]string{"KEEP", "WORK", "WANT"}, st.cfg.Name) })
	if st == nil {
		return
	}
	name := st.cfg.Name
	es, ok := s.e.Stream(name)
	if !ok {
		return
	}
	h := &command.Hold{To: upstream}
	switch {
	case st.hold == nil:
		h.Through = s.rng.Uint64N(st.last + 1)
		if name == "KEEP" {
			h.Rules = command.HoldFrees
		}
	case s.rng.IntN(8) == 0:
		h.Rules = command.HoldEnds
	default:
		*h = *st.hold
		h.Through += s.rng.Uint64N(st.last - min(h.Through, st.last) + 1)
	}
	o := &op{apply: func(w *world) result { return w.hold(name, h) }}
	o.check = func(o *op, a *answer) string {
		if a.in.err != nil {
			return "want no error"
		}
		return ""
	}
	s.issue(o, "the hub has %s up to %d, rules %d", name, h.Through, h.Rules)
	s.running.Go(func() {
		err := es.Hold(h)
		if s.m.off.Load() {
			return
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.waiting, o.id)
		s.replies = append(s.replies, reply{op: o, in: &ingested{err: err}, at: time.Now()})
	})
	s.settle()
}

func (w *world) hold(name string, h *command.Hold) result {
	s := w.streams[name]
	if s == nil {
		return result{posErr: api.ErrStreamNotFound}
	}
	if s.hold = h; h.Rules&command.HoldEnds != 0 {
		s.hold = nil
	}
	if h.Rules&command.HoldFrees != 0 {
		s.remove(func(m *storage.Message) bool { return m.Seq <= h.Through })
	}
	s.release()
	s.unwanted()
	return result{}
}

// lacks reports whether the stream has an export whose hub has not received the message seq yet.
func (s *mstream) lacks(seq uint64) bool { return s.hold != nil && seq > s.hold.Through }

// release removes the work-queue messages that are consumed and stored at the hub.
func (s *mstream) release() {
	s.remove(func(m *storage.Message) bool { return s.consumed[m.Seq] && !s.lacks(m.Seq) })
}

// heldAs compares the export state that the engine reports for the stream with the model's, and
// describes any difference.
func (s *mstream) heldAs(got []command.Hold) string {
	var want []command.Hold
	if s.hold != nil {
		want = append(want, *s.hold)
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		return fmt.Sprintf("holds are %+v, want %+v", got, want)
	}
	return ""
}
