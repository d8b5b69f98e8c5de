package registry

import (
	"fmt"
	"maps"
	"sync"
	"time"

	"petiole/internal/base/health"
	"petiole/sync/auth"
	"petiole/sync/frame"
)

// A token cannot tell a rename from a copied disk. But each machine's hello has the name under which it
// has joined, so the hub can refuse the one whose messages it would completeness log under another shop.

// conflicts reports whether a hello has another name than its key has here. An edge that takes no plans may
// choose its name. So may one that has never linked under the name of its key.
func (s *state) conflicts(h auth.Hello, now time.Time) bool {
	d, known := s.deviceOf(h.Key)
	return known && h.TakesPlans && h.Name != d.Name && (d.Named || d.Key != h.Key || d.collects(h.Key, now))
}

// admit is [state.find] for a hello.
func (s *state) admit(h auth.Hello, now time.Time) (*Device, error) {
	if s.conflicts(h, now) {
		return nil, &frame.Error{Code: frame.CodeAuth, Text: fmt.Sprintf(
			"this edge has joined as %.128q, but the hub knows its key as %q, as after a copy of its disk or a restore; its messages wait here, and `hub edges` says what to do",
			h.Name, s.nameOf(h.Key))}
	}
	return s.find(h.Key, now)
}

// learn returns the changes that a hello causes. Most cause none.
func (r *Registry) learn(s *state, h auth.Hello, now time.Time) []Entry {
	refused := Stray{Code: health.RefusedDeviceRuns, Key: h.Key, Name: s.nameOf(h.Key), Addr: h.Addr, Version: h.Version}
	conflict := refused
	conflict.Code, conflict.Name = health.NameConflict, h.Name
	if CheckName(h.Name) != nil {
		conflict.Name = "?"
	}
	d, err := s.find(h.Key, now)
	switch {
	case s.conflicts(h, now):
		return s.seeStray(conflict, now)
	case err != nil:
		return s.seeStray(refused, now)
	case d == nil:
		return nil
	}
	changes := s.dropStrays(func(m Stray) bool { return m.id() == refused.id() || m.id() == conflict.id() })
	named := d.Named || h.TakesPlans && h.Name == d.Name
	site := d.Site || h.Site // a stored device may lack the mark
	if d.Key == h.Key && (named != d.Named || site != d.Site) {
		d.Named, d.Site = named, site
		changes = append(changes, entry(deviceKey+d.Name, d))
	}
	return changes
}

// Hellos are saved in batches, because a whole fleet links at once after the hub's upgrade.
const (
	helloDelay = time.Second
	maxHellos  = 10_000 // in one batch
)

// helloBatch has the hellos that wait to be saved, by key and name.
type helloBatch struct {
	mu     sync.Mutex
	hellos map[[2]string]auth.Hello
}

// add reports whether h begins a batch.
func (q *helloBatch) add(h auth.Hello) (first bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	first = q.hellos == nil
	if first {
		q.hellos = map[[2]string]auth.Hello{}
	}
	if len(q.hellos) < maxHellos {
		q.hellos[[2]string{h.Key, h.Name}] = h
	}
	return first
}

func (q *helloBatch) take() (hellos map[[2]string]auth.Hello) {
	q.mu.Lock()
	defer q.mu.Unlock()
	hellos, q.hellos = q.hellos, nil
	return hellos
}

// noteHello saves soon what a hello shows. It does not block.
func (r *Registry) noteHello(h auth.Hello) {
	if len(r.learn(r.state.Load(), h, r.now())) > 0 && r.hellos.add(h) {
		time.AfterFunc(helloDelay, r.saveHellos)
	}
}

// saveHellos judges the batch again, because a join may have come between.
func (r *Registry) saveHellos() {
	hellos := r.hellos.take()
	_ = r.change(func(s *state, now time.Time) ([]Entry, error) { // after an error, each edge's next hello repeats this
		changes := s.dropEndedStrays(now)
		for h := range maps.Values(hellos) {
			changes = append(changes, r.learn(s, h, now)...)
		}
		return changes, nil
	})
}
