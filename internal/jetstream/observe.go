package jetstream

import "petiole/internal/jetstream/consumer"

// The stream's machine reports each message that it stores or removes, and the consumers
// count those that are theirs. Many consumers are told of what is stored once for all
// records that are applied together, by subject: each for itself would hold up the
// records of all streams.

// tellEach is how many consumers are told of each message.
const tellEach = 32

// appended is what the consumers have not been told of yet.
type appended struct {
	first, last uint64 // sequences; 0: nothing
	by          []consumer.Appended
	index       map[string]int // in by
}

func (a *appended) add(subject string, n int64) {
	i, ok := a.index[subject]
	if !ok {
		if a.index == nil {
			a.index = map[string]int{}
		}
		i = len(a.by)
		a.index[subject] = i
		a.by = append(a.by, consumer.Appended{Subject: subject})
	}
	a.by[i].N += n
}

func (a *appended) clear() {
	a.first, a.last, a.by = 0, 0, a.by[:0]
	clear(a.index)
}

// Appended is for the machine only, as are Removed and Purged.
func (s *Stream) Appended(seq uint64, subject string) {
	if s.live && len(s.consumers) > tellEach {
		if s.untoldMsgs.first == 0 {
			s.untoldMsgs.first = seq
		}
		s.untoldMsgs.last = seq
		s.untoldMsgs.add(subject, 1)
		return
	}
	for _, c := range s.consumers {
		c.m.MsgAppended(seq, subject)
	}
}

// Removed is for the machine only.
func (s *Stream) Removed(seq uint64, subject string) {
	if first := s.untoldMsgs.first; first != 0 && seq >= first {
		s.untoldMsgs.add(subject, -1)
		return
	}
	for _, c := range s.consumers {
		c.m.MsgRemoved(seq, subject)
		if c.split() {
			c.logged.MsgRemoved(seq, subject)
		}
	}
}

// Purged is for the machine only.
func (s *Stream) Purged() {
	s.untoldMsgs.clear() // they count anew
	for _, c := range s.consumers {
		c.m.MsgsPurged()
		if c.split() {
			c.logged.MsgsPurged()
		}
		if s.live && c.split() {
			c.m.SyncFloor(c.logged)
		}
	}
}

// tellAppended tells the consumers of what was stored. The caller holds the lock.
func (s *Stream) tellAppended() {
	a := &s.untoldMsgs
	if a.first == 0 {
		return
	}
	for _, c := range s.consumers {
		c.m.MsgsAppended(a.first, a.last, a.by)
	}
	a.clear()
}
