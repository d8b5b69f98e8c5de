package command

import "petiole/internal/base/varint"

// LoadedState is a part of a stream's state that its messages do not show. A backup has several, and
// [Load] records apply them after the messages. Each has only some of the fields.
type LoadedState struct {
	Lineage *Lineage
	Epochs  []Epoch // the stream's own
	LastID  *string // the message ID of the last message, which may be gone
	Copies  []LoadedCopy
	// SchedulesFrom, unless it is 0, says that the Schedules of this part and of the later ones are all
	// that were to fire when the stream was about to store this sequence.
	SchedulesFrom uint64
	Schedules     []LoadedSchedule
	IDs           []LoadedID
	// Consumed lists the messages of a work queue that stay only for an export.
	Consumed []uint64
	// Damaged counts the messages that the stream had lost to damage.
	// DamagedTime is when it found the latest.
	Damaged     uint64
	DamagedTime int64
	// Arrivals says when the messages were stored. Without it, their timestamps do.
	Arrivals []LoadedArrival
}

// LoadedArrival is an entry of a stream's time index, with its times on the wall clock. See
// stream.TimeIndexEntry.
type LoadedArrival struct {
	First               uint64
	Begin, Ahead, Until int64
}

// LoadedCopy says how far a stream had copied an origin.
type LoadedCopy struct {
	Key      string // see stream.PrefixOrigin
	Position CopyPosition
	Epochs   []Epoch // the origin's
}

// LoadedSchedule is an entry of a stream's timetable.
type LoadedSchedule struct {
	Seq, Fired uint64 // the schedule's sequence, and that of the last message that it stored
	Due        int64  // on the wall clock
}

// LoadedID is an entry of the duplicate window.
type LoadedID struct {
	ID   string
	Seq  uint64
	Time int64 // on the wall clock
}

// AppendTo appends the binary form to dst. Backups have this form too.
func (s *LoadedState) AppendTo(dst []byte) []byte {
	var lineage, lastID []byte
	if s.LastID != nil {
		lastID = appendBytes(nil, *s.LastID)
	}
	if s.Lineage != nil {
		lineage = s.Lineage.AppendTo(nil)
	}
	dst = appendBytes(appendBytes(appendBytes(dst, lineage), AppendEpochs(nil, s.Epochs)), lastID)
	dst = appendUints(dst, uint64(len(s.Copies)))
	for i := range s.Copies {
		c := &s.Copies[i]
		dst = appendBytes(c.Position.AppendTo(appendBytes(dst, c.Key)), AppendEpochs(nil, c.Epochs))
	}
	dst = appendUints(dst, s.SchedulesFrom, uint64(len(s.Schedules)))
	for _, a := range s.Schedules {
		dst = appendUints(dst, a.Seq, a.Fired, uint64(a.Due))
	}
	dst = appendUints(dst, uint64(len(s.IDs)))
	for _, e := range s.IDs {
		dst = appendUints(appendBytes(dst, e.ID), e.Seq, uint64(e.Time))
	}
	dst = appendUints(appendUints(dst, uint64(len(s.Consumed))), s.Consumed...)
	if s.Damaged > 0 || len(s.Arrivals) > 0 {
		dst = appendUints(dst, s.Damaged, uint64(s.DamagedTime))
	}
	if len(s.Arrivals) > 0 {
		dst = appendUints(dst, uint64(len(s.Arrivals)))
	}
	for _, a := range s.Arrivals {
		dst = appendUints(dst, a.First, uint64(a.Begin), uint64(a.Ahead), uint64(a.Until))
	}
	return dst
}

// ReadLoadedState reads what [LoadedState.AppendTo] wrote. Nothing may follow that in r.
func ReadLoadedState(r *varint.Reader) *LoadedState {
	s := &LoadedState{}
	nested := func(read func(*varint.Reader)) {
		if in := varint.NewReader(r.Bytes()); in.Len() > 0 {
			read(&in)
			if in.Failed() {
				r.Fail()
			}
		}
	}
	nested(func(in *varint.Reader) { s.Lineage = ReadLineage(in) })
	nested(func(in *varint.Reader) { s.Epochs = ReadEpochs(in) })
	nested(func(in *varint.Reader) { s.LastID = new(in.Text()) })
	for range r.Count(32) {
		c := LoadedCopy{Key: r.Text()}
		c.Position.read(r)
		nested(func(in *varint.Reader) { c.Epochs = ReadEpochs(in) })
		s.Copies = append(s.Copies, c)
	}
	s.SchedulesFrom = r.Uint()
	for range r.Count(3) {
		s.Schedules = append(s.Schedules, LoadedSchedule{r.Uint(), r.Uint(), int64(r.Uint())})
	}
	for range r.Count(4) {
		s.IDs = append(s.IDs, LoadedID{r.Text(), r.Uint(), int64(r.Uint())})
	}
	for range r.Count(1) {
		s.Consumed = append(s.Consumed, r.Uint())
	}
	if r.Len() > 0 {
		s.Damaged, s.DamagedTime = r.Uint(), int64(r.Uint())
		if s.Damaged == 0 {
			s.DamagedTime = 0
		}
	}
	if r.Len() > 0 {
		for range r.Count(4) {
			s.Arrivals = append(s.Arrivals, LoadedArrival{r.Uint(), int64(r.Uint()), int64(r.Uint()), int64(r.Uint())})
		}
	}
	return s
}
