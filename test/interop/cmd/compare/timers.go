package main

import (
	"regexp"
	"time"
)

// Two servers never fire a timer at the same instant, so a step that runs near an expiry
// may come before it on one server and after it on the other. Histories wait for such
// timers, and a run in which a step overlapped one all the same proves nothing.
const (
	// stepTime is the time that must remain for a step before the next timer fires.
	stepTime = 250 * time.Millisecond
	// expiryLag is how late a server may remove a message or forget its id.
	expiryLag = 300 * time.Millisecond
	// inactiveLag is how late a server may remove an inactive consumer. nats-server adds up to 1 s
	// at random.
	inactiveLag = time.Second + expiryLag
)

// timers maps the time at which a server's timer is due to how late it may fire.
type timers map[time.Time]time.Duration

// add notes a timer that runs for d from start. A d of zero means no timer.
func (t timers) add(start time.Time, d, lag time.Duration) {
	if d > 0 {
		t[start.Add(d)] = lag
	}
}

// busyUntil returns when the timers that may fire between from and to have all fired,
// and whether there are any.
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
