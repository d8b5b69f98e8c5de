package main

import (
	"regexp"
	"time"
)

// Two servers never fire a timer at the same instant. So a step that runs near an expiry may come
// before the expiry on one server, and after it on the other. The comparison therefore waits for
// such timers before it runs the next step. If a step overlapped a timer anyway, a difference in
// that run proves nothing.
const (
	// stepTime is the time reserved for one step. A step starts only if no timer fires within this
	// time.
	stepTime = 250 * time.Millisecond
	// expiryLag is how late a server may be in removing an expired message, or in forgetting a
	// message ID.
	expiryLag = 300 * time.Millisecond
	// inactiveLag is how late a server may remove an inactive consumer. nats-server adds up to 1 s
	// at random.
	inactiveLag = time.Second + expiryLag
)

// timers holds the timers that a server is expected to have. It maps each timer's due time to how
// late the timer may fire.
type timers map[time.Time]time.Duration

// add records a timer that is due d after start, and may fire up to lag later. A d of zero means
// that there is no timer.
func (t timers) add(start time.Time, d, lag time.Duration) {
	if d > 0 {
		t[start.Add(d)] = lag
	}
}

// busyUntil reports whether any timer of the servers may fire between from and to. It also returns
// the time by which all those timers will have fired.
func (p *pair) busyUntil(from, to time.Time) (end time.Time, busy bool) {
	for _, x := range []*peer{p.edge, p.nats} {
		for due, lag := range x.seen.timers {
			if fired := due.Add(lag); due.Before(to) && fired.After(from) && fired.After(end) {
				end = fired
			}
		}
	}
	return end, !end.IsZero()
}

var ttlHeader = regexp.MustCompile(`Nats-TTL: ([^;}]+)`)

// ttl returns the lifetime in a message's header, in whole seconds as servers count it.
func (m stored) ttl() time.Duration {
	found := ttlHeader.FindStringSubmatch(m.line)
	if found == nil {
		return 0
	}
	for _, unit := range []string{"", "s"} {
		if d, err := time.ParseDuration(found[1] + unit); err == nil {
			return d.Truncate(time.Second)
		}
	}
	return 0
}
