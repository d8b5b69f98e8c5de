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
	// pieceTime is the target duration for applying one piece.
	pieceTime = 5 * time.Millisecond
	// maxSteps limits the size of a piece, as a multiple of Env.SweepSlice.
	maxSteps = 64
	// maxSubjectBytes is the approximate limit on the total length of the subjects in one piece.
	maxSubjectBytes = 256 << 10
	// SweepWait limits how long a request waits for its sweep. Clients time out after five seconds.
	SweepWait = 2 * time.Second
)

// Sweeper continues removals and sweeps that one record began. It proposes one bounded piece at a
// time, so that other streams' records are applied in between. The replica's lock guards it.
type Sweeper struct {
	*term
	done chan struct{} // closed when the goroutine ends; nil if none runs
	step uint64        // number of messages that the next piece removes
}

func newSweeper(t *term) *Sweeper { return &Sweeper{term: t, step: uint64(t.env.SweepSlice)} }

// WatchLocked returns [proposal.Result.Removals] for the record just applied.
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

// AwaitSweep waits for the running sweep, at most for SweepWait.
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

// work is the sweeper's next job: a removal or, if that is nil, a slice of the sweep.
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
	// Every consumer is checked for every message, so the slice shrinks as consumers are added.
	return work{removal, from, uint64(max(s.env.SweepSlice/(1+s.r.Consumers.Len()/16), 1))}, true
}

// run proposes pieces until none is left.
func (s *Sweeper) run(done chan struct{}) {
	defer close(done)
	for quit := false; ; {
		w, ok := s.next(quit)
		if !ok {
			return
		}
		switch err := s.do(w); {
		case errors.Is(err, api.ErrInsufficientResources), errors.Is(err, storage.ErrCorrupt), // wait for room or repair
			space.Transient(err) && !s.env.Life.Stopping():
			select {
			case <-time.After(space.Retry):
			case <-s.env.Life.Done():
			}
		case err != nil: // closing, failed or deleted
			quit = true
		}
	}
}

func (s *Sweeper) do(w work) error {
	// The file stays open until the pieces are applied, because Apply cannot wait for it.
	release, err := s.r.Pin()
	if err != nil {
		return err
	}
	defer release()
	if w.removal != nil {
		return s.remove(w.removal)
	}
	// Read ahead, so that Apply does not wait for the disk. Apply will hit any error again.
	left := w.n
	_ = storage.RangeIntact(s.r.Store, w.from, func(storage.Message) bool { left--; return left > 0 })
	_, err = s.proposePiece(&command.Sweep{Max: w.n})
	return err
}

// proposePiece proposes one piece and waits until it is applied.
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
		return msgs < step && size < maxSubjectBytes || flush(false)
	})
	if err := cmp.Or(err, scanErr); err != nil {
		return err
	}
	flush(true)
	return err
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

// current reports whether this service should continue a removal. A late piece from the previous
// term may have ended it.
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

// applied notifies the waiters of the removals that a piece ended, and sizes the next piece by how
// long this one took. The caller holds the lock.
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
