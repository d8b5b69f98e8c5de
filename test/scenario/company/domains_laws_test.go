package company

import (
	"fmt"
	"slices"
	"time"
)

func (d *domains) check() error {
	for _, q := range d.queues {
		if err := d.c.visit(d.home(q.shop), func(cl *client) error {
			info, err := d.info(cl, q)
			if err == nil && (info.NumPending > 0 || info.NumAckPending > 0) {
				err = stuck("%s has %d jobs that wait, and %d without an acknowledgement", q.name, info.NumPending, info.NumAckPending)
			}
			return err
		}); err != nil {
			return err
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, law := range []func(*job) error{d.checkDeliveries, d.checkDone, d.checkFirstAttempt, d.checkPushed} {
		for _, j := range d.jobs {
			if err := law(j); err != nil {
				return err
			}
		}
	}
	for _, p := range d.pulls {
		w, due := p.by, p.expires.Add(handover)
		if p.ended != "full" && p.ended != "408" && d.served(w, p.sent, due) && !d.leaderMoves(p.sent, due) {
			return stuck("the pull of %s by %v has ended as %q", p.sent.Format("15:04:05.000"), w, p.ended)
		}
	}
	for _, x := range d.calls {
		switch {
		case x.err == nil && d.denied(x.shop, x.sent, x.ended):
			return leaked("%s has used the JetStream beyond the link of %s at %s", x.from.Name, x.shop.Name, x.sent.Format("15:04:05.000"))
		case x.err != nil && d.permitted(x.shop, x.sent, x.ended) && d.paths.calm(x.sent, x.ended, x.from, x.shop) &&
			!d.leaderMoves(x.sent, x.ended) && !d.c.ever(d.homes(x.shop), replaced):
			return stuck("the request of %s at %s over the link of %s has failed: %v", x.from.Name, x.sent.Format("15:04:05.000"), x.shop.Name, x.err)
		}
	}
	return nil
}

// lag returns how long a change of the right takes.
func (d *domains) lag(r shopRight) lag {
	switch {
	case r.name == "plan":
		return d.paths.reaching(r.shop)
	case d.atHub:
		return d.paths.atHub
	}
	return atOnce
}

// denied reports whether the shop has lacked a right for all that time.
func (d *domains) denied(shop *machine, from, until time.Time) bool {
	// A restored shop has its backup's plan until it has linked.
	mayHaveOldPlan := d.c.ever([]*machine{shop}, restored) && !d.paths.calm(from, until, shop)
	return slices.ContainsFunc([]shopRight{{shop, "plan"}, {shop, "other"}}, func(r shopRight) bool {
		return d.withdrawn[r].always(from, until, d.lag(r), isOn) && (r.name != "plan" || !mayHaveOldPlan)
	})
}

// permitted reports whether both ends have known the shop's rights for all that time.
func (d *domains) permitted(shop *machine, from, until time.Time) bool {
	return !d.withdrawn[shopRight{shop, "plan"}].ever(from, until, d.paths.reaching(shop), isOn) &&
		!d.withdrawn[shopRight{shop, "other"}].ever(from, until, d.paths.reaching(shop), isOn)
}

// leaderMoves reports whether a drain may have moved the hub's consumers. That ends their pulls, and they
// deliver again what was under way (docs/reference/cluster.md).
func (d *domains) leaderMoves(from, until time.Time) bool {
	return d.atHub && d.c.during(from.Add(-aftermath), until, d.c.hubs, drained)
}

func (w *taker) stalled(from, until time.Time) bool {
	return slices.ContainsFunc(w.stalls, func(s stay) bool { return !s.from.After(until) && !s.until.Before(from) })
}

// served reports whether nothing has stood between the worker and its consumer in that time.
func (d *domains) served(w *taker, from, until time.Time) bool {
	return w.covers(from, until) && !w.stalled(from, until) && d.exists(w.queue, from) &&
		d.permitted(w.shop, from, until) && d.paths.calm(from, until, w.at, w.shop)
}

// checkDeliveries finds the deliveries of j that must not exist.
func (d *domains) checkDeliveries(j *job) error {
	for i, x := range j.deliveries {
		w, left := x.to, j.made // the job has left its home after this
		if recent := x.when.Add(-handover); recent.After(left) && d.paths.calm(recent, x.when, w.at, w.shop) && !w.stalled(recent, x.when) {
			left = recent
		}
		if d.denied(w.shop, left, x.when) || d.paths.lockedOut(w.shop, left, x.when) {
			return leaked("%v has reached %v at %s without the right", j, w, x.when.Format("15:04:05.000"))
		}
		if due := d.paths.arrival(x.when); !x.confirmed && due.Before(time.Now()) && d.served(w, left, due) && !d.leaderMoves(left, due) {
			return vanished("%v has acknowledged %v at %s, and has got no answer", w, j, x.when.Format("15:04:05.000"))
		}
		if d.c.during(j.made, x.when, d.homes(w.shop), restored, crashed) { // a consumer may then repeat a delivery
			continue
		}
		for _, earlier := range j.deliveries[:i] {
			copies := earlier.to != w && w.queue.style != "pull" && d.group(w.queue) == "" // each plain subscriber gets one
			if earlier.attempt == x.attempt && !copies && !d.leaderMoves(j.made, x.when) && (len(d.c.hubs) == 1 || !d.atHub || d.paths.calm(j.made, x.when, d.c.hubs[0])) {
				return doubled("attempt %d of %v has reached %v and %v", x.attempt, j, earlier.to, w)
			}
			if earlier.confirmed && earlier.attempt < x.attempt && earlier.when.Add(handover).Before(left) && d.served(earlier.to, earlier.when, left) {
				return doubled("%v has reached %v, although %v has acknowledged it", j, w, earlier.to)
			}
		}
	}
	return nil
}

func (d *domains) checkDone(j *job) error {
	if len(j.deliveries) == 0 && !j.stored.IsZero() && !d.c.during(j.made, j.stored, d.homes(j.queue.shop), restored, replaced) {
		return vanished("%v has reached no worker", j)
	}
	return nil
}

// checkFirstAttempt demands a cause if the first delivery of j has reached no worker. A pull or a
// subscription ends within a round trip after its client, and a cut may lose a delivery (docs/reference/link.md,
// "JetStream domains").
func (d *domains) checkFirstAttempt(j *job) error {
	if len(j.deliveries) == 0 || slices.ContainsFunc(j.deliveries, func(x *delivery) bool { return x.attempt == 1 }) {
		return nil
	}
	from, until := j.waited, j.deliveries[0].when.Add(transit-ackWait)
	// A new deliver subject ends ack_wait, and so does a restart that seems to have taken hours.
	if d.orphaned(j.queue, time.Time{}, j.deliveries[0].when) || d.c.during(j.made, j.deliveries[0].when, d.homes(j.queue.shop), clockLeap) {
		until = j.deliveries[0].when
	}
	if j.delivered.Before(until) {
		until = j.delivered
	}
	if until = d.paths.arrival(until); d.leaderMoves(from, until) || d.c.during(j.made, j.deliveries[0].when, d.homes(j.queue.shop), restored, crashed) || d.c.overheard(j.message, from, until) {
		return nil
	}
	if slices.ContainsFunc(d.workers, func(w *taker) bool {
		if w.queue != j.queue || w.from.After(until) {
			return false
		}
		departs := w.until.Before(until) || w.until != never && w.stalled(from, until)
		return departs && !d.forgotten(w).Before(from) || !d.paths.calm(from, until, w.at, w.shop) ||
			!d.permitted(w.shop, from, until) && !d.denied(w.shop, from.Add(-transit), until)
	}) {
		return nil
	}
	return vanished("the first delivery of %v has reached no worker; it has left between %s and %s", j, from.Format("15:04:05.000"), until.Format("15:04:05.000"))
}

// forgotten returns the time by which the consumer knows that the worker has left.
func (d *domains) forgotten(w *taker) time.Time {
	if d.paths.arrival(w.until).After(w.until.Add(transit)) {
		return w.until.Add(handover)
	}
	return w.until.Add(10 * d.c.options.duration("delay"))
}

// checkPushed demands that a push consumer delivers at once to a worker that is there.
func (d *domains) checkPushed(j *job) error {
	if j.queue.style == "pull" || j.stored.IsZero() {
		return nil
	}
	from, due := j.made.Add(-transit), j.stored.Add(handover)
	if due.After(time.Now()) || j.delivered.Before(due) || d.leaderMoves(from, due) || len(j.deliveries) > 0 && j.deliveries[0].when.Before(due) {
		return nil
	}
	var there *taker
	for _, w := range d.workers {
		if w.queue == j.queue && !w.from.After(due) && !w.until.Before(from) {
			if there = w; !d.served(w, from, due) {
				return nil
			}
		}
	}
	if there != nil && j.waited.After(j.stored) && d.paths.calm(from.Add(-ackWait), due, there.at, there.shop) { // lost deliveries hold flow control back
		return stuck("%v has not reached %v in time", j, there)
	}
	return nil
}

// checkStopped demands that a status names the push consumer that has lost its right.
func (d *domains) checkStopped(r shopRight, since time.Time) {
	d.mu.Lock()
	stopped := slices.ContainsFunc(d.queues, func(q *queue) bool { return q.shop == r.shop && q.style != "pull" && d.exists(q, since) })
	d.mu.Unlock()
	// After a new connection, the hub needs a moment to learn of hub_api (docs/reference/link.md, "JetStream domains").
	reconnects := d.atHub && r.name == "plan" && d.c.during(time.Now().Add(-transit), time.Now(), d.c.ends(r.shop), replanned, reloaded, drained)
	if stopped && !reconnects && time.Since(since) > 2*aftermath && d.paths.calm(since, time.Now(), r.shop) && well(d.c.ends(r.shop)...) {
		d.c.report("domains", hidden("each status is well, but a push consumer of %s has lost its right", r.shop.Name))
		d.c.logStatus()
	}
}

// waiting counts the jobs for which a worker is there.
func (d *domains) waiting() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	n, now := 0, time.Now()
	for _, j := range d.jobs {
		if len(j.deliveries) == 0 && !j.stored.IsZero() && d.exists(j.queue, now) && !d.c.ever(d.homes(j.queue.shop), restored, replaced) &&
			slices.ContainsFunc(d.workers, func(w *taker) bool {
				return w.queue == j.queue && w.until == never && d.permitted(w.shop, now, now) && !d.c.now(w.shop, limited)
			}) {
			n++
		}
	}
	if n == 0 {
		return ""
	}
	return fmt.Sprint(n, " jobs wait for workers that are there")
}
