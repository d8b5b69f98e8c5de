package imports

import (
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/lifecycle"
)

// wakePace gives the time between two wakings of an audience, by its number of feeds. A lone change is sent at once.
// A stream that keeps changing takes only a share of the hub's time, however many edges read it.
var wakePace = retry.Pace{PerItem: 500 * time.Microsecond, Most: 100 * time.Millisecond}

// everything is the filter of the audience that each change of the stream concerns.
const everything = ""

// audience is the feeds that the changes within one filter concern. They are woken together, so that they stay at the
// same position, and share their batches. The mutex of their [sharedStream] guards it.
type audience struct {
	feeds   map[lifecycle.Signal]struct{}
	touched bool        // it is listed in [source.touched]
	next    time.Time   // the earliest time of the next waking
	timer   *time.Timer // wakes the feeds then; nil unless a change waits for that
}

// subscribe makes the changes within a filter raise the signal, until cancel is called. matches counts the filter's
// messages, and is nil for everything.
func (s *sharedStream) subscribe(filter string, changed lifecycle.Signal) (matches *jetstream.Matches, cancel func()) {
	if filter != everything {
		matches = s.stream.CountMatches(filter, s.touch)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.audiences[filter]
	if a == nil {
		a = &audience{feeds: map[lifecycle.Signal]struct{}{}}
		s.audiences[filter] = a
		s.dropBatches() // no change within the filter has done that while it had no audience
	}
	a.feeds[changed] = struct{}{}
	return matches, func() {
		if matches != nil {
			matches.Release()
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(a.feeds, changed)
		if len(a.feeds) == 0 && s.audiences[filter] == a {
			delete(s.audiences, filter)
		}
	}
}

// touch notes a change within a filter. The stream calls it while it applies the change.
func (s *sharedStream) touch(filter string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.touchLocked(filter)
}

func (s *sharedStream) touchLocked(filter string) {
	if a := s.audiences[filter]; a != nil && !a.touched {
		a.touched = true
		s.touched = append(s.touched, a)
	}
}

// announce wakes the audiences that were touched, each as soon as its pace allows. The caller holds mu.
func (s *sharedStream) announce() {
	for _, a := range s.touched {
		a.touched = false
		if a.timer != nil {
			continue
		}
		pause := time.Until(a.next)
		if pause <= 0 {
			s.wake(a)
			continue
		}
		a.timer = time.AfterFunc(pause, func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			a.timer = nil
			s.wake(a)
		})
	}
	s.touched = nil
}

// wake makes the audience's feeds read, and not from the cache. The caller holds mu.
func (s *sharedStream) wake(a *audience) {
	a.next = time.Now().Add(wakePace.Pause(len(a.feeds)))
	s.dropBatches()
	for changed := range a.feeds {
		changed.Wake()
	}
}
