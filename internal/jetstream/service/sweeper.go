package service

import (
	"cmp"
	"errors"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/space"
	"petiole/internal/jetstream/stream"
	"petiole/storage"
)

const (
	// pieceTime is the target duration for applying one Sweep record, which does one piece of a
	// long removal.
	pieceTime = 5 * time.Millisecond
	// maxSteps limits the messages that one Sweep record removes, as a multiple of Env.SweepSlice.
	maxSteps = 64
	// maxSubjectBytes is the approximate limit on the total length of the subjects in one Sweep
	// record.
	maxSubjectBytes = 256 << 10
	// SweepWait limits how long a request waits for the removal of the messages that no consumer
	// needs any more. It is short because clients time out after five seconds.
	SweepWait = 2 * time.Second
)

// Sweeper carries out long operations that one record began: large removals, such as purges, and
// scans for messages that no consumer needs. It proposes one small Sweep record at a time, so that
// other streams' records are applied in between. The replica's lock guards it.
type Sweeper struct {
	*term
	done chan struct{} // closed when the goroutine ends; nil if none runs
	step uint64        // number of messages that the next Sweep record removes
}

func newSweeper(t *term) *Sweeper { return &Sweeper{term: t, step: uint64(t.env.SweepSlice)} }

// WatchLocked returns a channel for each long removal that the record just applied has begun. The
// channels are the value for [proposal.Result.Removals].
func (s *Sweeper) WatchLocked(begun []uint64) []<-chan uint64 { return s.removals.add(begun) }

// Removing returns a channel that closes when the running removals end, or nil if none runs.
func (s *Sweeper) Removing() <-chan struct{} {
	s.r.Lock()
	defer s.r.Unlock()
	if s.r.Machine.Removal() == nil {
		return nil
	}
	return s.done
}

// AwaitSweep waits until the running scan for unneeded messages has ended, but at most for
// SweepWait.
func (s *Sweeper) AwaitSweep() {
	s.r.Lock()
	done := s.done
	if _, ok := s.r.Consumers.Sweeping(); !ok {
		done = nil
	}
	s.r.Unlock()
	if done == nil {
		return
	}
	timer := time.NewTimer(SweepWait)
	defer timer.Stop()
	select {
	case <-done:
	case <-timer.C:
	}
}

// start starts the goroutine if there is work. The caller holds the lock.
func (s *Sweeper) start() {
	if _, sweeping := s.r.Consumers.Sweeping(); s.done != nil || !sweeping && s.r.Machine.Removal() == nil {
		return
	}
	done := make(chan struct{})
	if s.env.Life.Go(func() { s.run(done) }) {
		s.done = done
		return
	}
	s.removals.abandon()
}

// work is the sweeper's next job. It continues the large removal in the field removal. If that
// field is nil, it examines the next n messages for ones that no consumer needs.
type work struct {
	removal *stream.Removal
	from, n uint64
}

// next returns the next job. If there is none, or quit is set, it marks the goroutine as ended.
func (s *Sweeper) next(quit bool) (work, bool) {
	s.r.Lock()
	defer s.r.Unlock()
	removal := s.r.Machine.Removal()
	from, sweeping := s.r.Consumers.Sweeping()
	if quit || s.closed || removal == nil && !sweeping {
		s.done = nil
		s.removals.abandon()
		return work{}, false
	}
	// Every consumer is checked for every message, so examine fewer messages per record the more
	// consumers there are.
	return work{removal, from, uint64(max(s.env.SweepSlice/(1+s.r.Consumers.Len()/16), 1))}, true
}

// run proposes Sweep records until no work is left.
func (s *Sweeper) run(done chan struct{}) {
	defer close(done)
	for quit := false; ; {
		w, ok := s.next(quit)
		if !ok {
			return
		}
		switch err := s.do(w); {
		case errors.Is(err, api.ErrInsufficientResources), errors.Is(err, storage.ErrCorrupt), // wait until the disk has room or the stream is repaired
			space.Transient(err) && !s.env.Life.Stopping():
			select {
			case <-time.After(space.Retry):
			case <-s.env.Life.Done():
			}
		case err != nil: // give up: the engine is closing or has failed, or the stream is deleted
			quit = true
		}
	}
}

func (s *Sweeper) do(w work) error {
	// Keep the file open until the Sweep records are applied, because Apply cannot wait for it to
	// open.
	release, err := s.r.Pin()
	if err != nil {
		return err
	}
	defer release()
	if w.removal != nil {
		return s.remove(w.removal)
	}
	// Read the messages now, so that Apply does not wait for the disk. Errors can be ignored here,
	// because Apply will hit them again.
	left := w.n
	_ = storage.RangeIntact(s.r.Store, w.from, func(storage.Message) bool { left--; return left > 0 })
	_, err = s.proposePiece(&command.Sweep{Max: w.n})
	return err
}

// proposePiece proposes one Sweep record and waits until it is applied.
func (s *Sweeper) proposePiece(c *command.Sweep) (proposal.Result, error) {
	r, err := s.propose(c.AppendTo(nil))
	if err == nil && r.Rejected != nil {
		err = r.Rejected
	}
	return r, err
}

// remove continues a removal. It finds the affected subjects here, outside Apply.
func (s *Sweeper) remove(removal *stream.Removal) error {
	pattern, scan := removal.Scan()
	if !scan {
		_, err := s.proposePiece(&command.Sweep{Removal: removal.ID, Remove: s.removalStep()})
		return err
	}
	var err error
	var subjects []string
	var pace pacer
	msgs, size, step := uint64(0), 0, s.removalStep()
	flush := func(last bool) bool {
		for len(subjects) > 0 || last {
			if !s.current(removal) {
				return false
			}
			var r proposal.Result
			r, err = s.proposePiece(&command.Sweep{Removal: removal.ID, Remove: step, Subjects: subjects, Last: last})
			if err != nil {
				return false
			}
			subjects = subjects[r.Through:]
			if s.checkpointDue(&pace, r.Through) {
				s.checkpoint()
			}
			last = last && len(subjects) > 0
		}
		subjects, msgs, size, step = nil, 0, 0, s.removalStep()
		return true
	}
	cfg := s.r.Config()
	scanErr := s.r.Subjects(pattern, func(subject string, st storage.SubjectState) bool {
		n := removal.Takes(cfg, st)
		if n == 0 {
			return true
		}
		if err = s.readAhead(subject); err != nil {
			return false
		}
		subjects = append(subjects, subject)
		msgs += n
		size += len(subject)
		if msgs > step && s.goesWhole(removal, cfg, subject, n) {
			step = msgs
		}
		return msgs < step && size < maxSubjectBytes || flush(false)
	})
	if err := cmp.Or(err, scanErr); err != nil {
		return err
	}
	flush(true)
	return err
}

// goesWhole reports whether one record should remove all n messages that a subject loses. The store then
// reads only the sizes of the few that stay. For a part of the subject it reads the size of each removed
// message, which takes a hundred times as long as the removal.
func (s *Sweeper) goesWhole(removal *stream.Removal, cfg *api.StreamConfig, subject string, n uint64) bool {
	slice := uint64(s.env.SweepSlice)
	return n <= maxSteps*slice && removal.Spares(cfg, s.r.Store, subject) <= slice/4
}

// readAhead loads a subject's state before Apply needs it. It returns an error if damage hides the
// subject, because Apply would treat the subject as empty.
func (s *Sweeper) readAhead(subject string) error {
	if _, ok := s.r.Store.Subject(subject); ok {
		return nil
	}
	if _, err := s.r.Store.LoadLast(subject, 1); errors.Is(err, storage.ErrCorrupt) {
		return err
	}
	return nil
}

// current reports whether this service should still continue a removal. A Sweep record from the
// previous leadership term may have committed late and finished the removal.
func (s *Sweeper) current(removal *stream.Removal) bool {
	s.r.Lock()
	defer s.r.Unlock()
	now := s.r.Machine.Removal()
	return !s.closed && now != nil && now.ID == removal.ID
}

func (s *Sweeper) removalStep() uint64 {
	s.r.Lock()
	defer s.r.Unlock()
	return s.step
}

// applied is called after a Sweep record. It notifies the requests that wait for removals which
// have now ended. It also chooses how many messages the next record removes, based on how long this
// one took. The caller holds the lock.
func (s *Sweeper) applied(r *stream.Result, took time.Duration) {
	for _, e := range r.Ended {
		s.removals.finish(e.ID, e.Removed)
	}
	slice := uint64(s.env.SweepSlice)
	switch {
	case took > pieceTime:
		s.step = max(s.step/2, slice/16, 1)
	case took < pieceTime/3 && max(r.Removed, uint64(r.Through)) >= s.step/2:
		s.step = min(2*s.step, maxSteps*slice)
	}
}
