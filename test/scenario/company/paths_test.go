package company

import (
	"slices"
	"time"
)

// This file says when the manual's promises for live traffic apply. Only the script's goroutine may use it.

// never is later than any history.
var never = time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)

const (
	// transit is the time in which a subscription, an edit or a message crosses a calm company.
	transit = 2 * time.Second
	// handover is how long messages may wait in a planned change of the connection (docs/reference/link.md, "Live subjects").
	handover = 12 * time.Second
	// aftermath is how long a status may look sound although a trouble still acts.
	aftermath = 5 * time.Second
)

// disturbances may cost live messages (docs/reference/link.md, "Live subjects"; docs/reference/networks.md, "Budgets" and
// "When work waits"). Edits, reloads and drains may not.
var disturbances = []cause{lineCut, lineSlow, diskSlow, diskFull, stopped, crashed, revoked, limited}

// paths records when the way between a machine and the hub was sound again after a disturbance. It
// believes the status, and so holds the status to its word.
type paths struct {
	c     *company
	sound map[*machine][]time.Time
}

func watchPaths(c *company) *paths {
	p := &paths{c: c, sound: map[*machine][]time.Time{}}
	p.poll()
	return p
}

// poll repeats until the history ends.
func (p *paths) poll() {
	p.look()
	due := time.Now().Add(transit)
	p.c.after(transit, func() {
		if !time.Now().Before(due) {
			p.poll()
		}
	})
}

func (p *paths) look() {
	for _, m := range slices.Concat(p.c.hubs[:1], p.c.far, p.c.shops) {
		if now := time.Now(); !p.calm(now, now, m) && !p.c.during(now.Add(-aftermath), now, p.scope(m), disturbances...) && !p.backsOff(m) && !p.jammed(m) && p.works(m) {
			p.sound[m] = append(p.sound[m], time.Now())
		}
	}
}

// backsOff reports whether a shop may still wait to retransmit after a cut of only its way to the hub. It hears
// the hub, so its status shows nothing (docs/reference/link.md, "Live subjects").
func (p *paths) backsOff(m *machine) bool {
	return m.isShop && slices.ContainsFunc(p.c.eventsOf(lineCut), func(e *event) bool {
		return (e.at == m && e.way == "out" || slices.Contains(p.c.hubs, e.at) && e.way == "in") && time.Since(e.until) < min(e.until.Sub(e.from), time.Minute)
	})
}

// jammed reports whether a shop's line is still busy with what it took while it was slow. Live messages of high
// priority pass the link's window, and can fill it for many seconds.
func (p *paths) jammed(m *machine) bool {
	return m.isShop && slices.ContainsFunc(p.c.hubs, func(hub *machine) bool {
		return p.c.Net.Queued(m.Name, hub.Name)+p.c.Net.Queued(hub.Name, m.Name) > 0
	})
}

// scope lists the machines on which m depends to reach the hub.
func (p *paths) scope(m *machine) []*machine {
	switch {
	case m.isShop:
		return p.c.ends(m)
	case slices.Contains(p.c.far, m):
		return slices.Concat(p.c.hubs, p.c.far)
	}
	return p.c.hubs
}

func (p *paths) works(m *machine) bool {
	if !m.isShop {
		return len(p.c.hubs)+len(p.c.far) == 1 || p.c.replicated() == nil
	}
	if now := time.Now(); !p.calm(now, now, p.c.hubs[0]) || p.c.current(m) != nil {
		return false
	}
	st, err := m.Status()
	return err == nil && st.Live != nil && (st.Live.State == "up" || st.Live.State == "off")
}

func (p *paths) recoveries(m *machine) []time.Time {
	if slices.Contains(p.c.hubs, m) {
		m = p.c.hubs[0]
	}
	return p.sound[m]
}

// announced returns when the other end of a path that was up at t knows the subscriptions (docs/reference/link.md,
// "Live subjects").
func (p *paths) announced(t time.Time) time.Time { return t.Add(2 * p.c.options.duration("delay")) }

// calm reports whether nothing has disturbed the ways between these machines and the hub in that time.
func (p *paths) calm(from, until time.Time, machines ...*machine) bool {
	return !slices.ContainsFunc(machines, func(m *machine) bool {
		var since time.Time
		for _, t := range p.recoveries(m) {
			if !p.announced(t).After(from) {
				since = t
			}
		}
		return p.c.during(since, until, p.scope(m), disturbances...)
	})
}

// arrival returns the time by which a message that is sent at t has arrived, if all is calm.
func (p *paths) arrival(t time.Time) time.Time {
	if p.c.during(t.Add(-handover), t.Add(transit), p.c.machines(), replanned, reloaded, drained) {
		return t.Add(handover)
	}
	return t.Add(transit)
}

// A lag returns the time by which a change that was made at t is in force.
type lag func(t time.Time) time.Time

func atOnce(t time.Time) time.Time { return t }

// reaching returns the lag of a change that must travel between the hub and m.
func (p *paths) reaching(m *machine) lag {
	return func(t time.Time) time.Time {
		if p.calm(t, t.Add(transit), m) {
			return t.Add(transit)
		}
		for _, up := range p.recoveries(m) {
			if next := p.announced(up); t.Before(next) {
				return p.reaching(m)(next)
			}
		}
		return never
	}
}

// atHub is the lag of an edge's rights, which the hub enforces by itself.
func (p *paths) atHub(t time.Time) time.Time {
	if len(p.c.hubs) == 1 {
		return t
	}
	return p.reaching(p.c.hubs[0])(t)
}

// lockedOut reports whether the shop was surely revoked for all that time.
func (p *paths) lockedOut(shop *machine, from, until time.Time) bool {
	return slices.ContainsFunc(p.c.eventsOf(revoked), func(e *event) bool {
		// The event includes the commands that begin and end it, which other troubles can prolong.
		return e.at == shop && from.After(e.from.Add(transit)) && until.Before(e.until.Add(-transit)) &&
			p.calm(e.from, e.until, p.c.hubs[0]) && !p.c.during(e.from, e.until, []*machine{shop}, lineCut, lineSlow, diskSlow, diskFull, stopped, crashed)
	})
}

func (c *company) eventsOf(causes ...cause) []*event {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(c.events), func(e *event) bool { return !slices.Contains(causes, e.cause) })
}

// setting is the history of something that an operator changes. Its first value is the zero value.
type setting[T any] struct {
	now     T
	changes []change[T]
}

type change[T any] struct {
	before      T
	asked, done time.Time
}

// set records that apply changes the setting to v.
func (s *setting[T]) set(v T, apply func()) {
	asked := time.Now()
	apply()
	s.changes, s.now = append(s.changes, change[T]{s.now, asked, time.Now()}), v
}

// ever reports whether a value that may have been in force in that time passes the test.
func (s *setting[T]) ever(from, until time.Time, inForce lag, test func(T) bool) bool {
	for _, next := range s.changes {
		if test(next.before) && !inForce(next.done).Before(from) {
			return true
		}
		if next.asked.After(until) {
			return false
		}
	}
	return test(s.now)
}

// always reports whether all values that may have been in force in that time pass the test.
func (s *setting[T]) always(from, until time.Time, inForce lag, test func(T) bool) bool {
	return !s.ever(from, until, inForce, func(v T) bool { return !test(v) })
}

func isOn(on bool) bool { return on }

// stay is the time for which a client was connected and subscribed.
type stay struct {
	at          *machine
	from, until time.Time // until is never while it lasts
}

func stayAt(m *machine) stay { return stay{m, time.Now(), never} }

func (s *stay) covers(from, until time.Time) bool { return !s.from.After(from) && s.until.After(until) }

// only reports whether the history has no other activities than these.
func (c *company) only(names ...string) bool {
	for name := range c.activities {
		if !slices.Contains(names, name) {
			return false
		}
	}
	return true
}

// recovered returns an error unless all paths are calm.
func (p *paths) recovered() error {
	p.look()
	for _, m := range p.c.machines() {
		if now := time.Now(); !p.calm(now, now, m) {
			return stuck("the status shows no working path between %s and the hub", m.Name)
		}
	}
	return nil
}
