package company

import (
	"errors"
	"slices"
	"strings"
	"time"

	"petiole/internal/fleet"
	"petiole/sync/live"
)

func (l *liveTraffic) check() error {
	l.mu.Lock() // no client of this activity is busy any more
	defer l.mu.Unlock()
	for _, law := range []func(*bulletin) error{l.checkArrivals, l.checkListeners, l.checkGroups, l.checkAnswers} {
		for _, b := range l.bulletins {
			if err := law(b); err != nil {
				return err
			}
		}
	}
	if err := l.checkOrder(); err != nil {
		return err
	}
	for _, st := range l.shopTopics() {
		if err := errors.Join(l.checkCounts(st), l.checkAway(st)); err != nil {
			return err
		}
	}
	return nil
}

// links lists the shops whose links b crosses on its way to a machine. ok is false if no entry leads there.
func (b *bulletin) links(to *machine) (shops []*machine, ok bool) {
	t := b.topic
	if to == b.from {
		return nil, true
	}
	if b.from.isShop {
		shops = append(shops, b.from)
	}
	if to.isShop {
		shops = append(shops, to)
	}
	return shops, (!b.from.isShop || t.up) && (!to.isShop || (t.down || t.broadcast) && (!t.prefixed || b.shop == to))
}

func (b *bulletin) passes(filter string) bool {
	return filter != "" && (filter != "a.>" || b.kind == "a")
}

func (b *bulletin) fits(e liveEntry) bool { return b.passes(e.filter) }

// wants reports whether b is for the listener, if all entries carry it.
func (x *listener) wants(b *bulletin) bool {
	_, ok := b.links(x.at)
	return ok && x.topic == b.topic && b.passes(x.filter) && (x.shop == nil || x.shop == b.shop)
}

func (b *bulletin) reached(x *listener) bool {
	return slices.ContainsFunc(b.arrivals, func(a hearing) bool { return a.to == x })
}

// carried reports whether the entries between the publisher and a machine have had b's subject all the time.
func (l *liveTraffic) carried(b *bulletin, to *machine) bool {
	shops, _ := b.links(to)
	return !slices.ContainsFunc(shops, func(shop *machine) bool {
		return !l.entries[shopTopic{shop, b.topic}].always(b.made, l.paths.arrival(b.made), l.paths.reaching(shop), b.fits)
	})
}

// expects reports whether the listener was there in time, and has stayed long enough.
func (l *liveTraffic) expects(x *listener, b *bulletin) bool {
	known := x.from.Add(time.Millisecond)
	if x.at != b.from {
		known = x.from.Add(transit)
	}
	return x.wants(b) && known.Before(b.made) && x.until.After(l.paths.arrival(b.made)) && b.sender.until.After(b.made) && l.carried(b, x.at)
}

func (l *liveTraffic) calm(b *bulletin, x *listener) bool {
	return l.paths.calm(b.made, l.paths.arrival(b.made), b.from, x.at)
}

// sameGroup reports whether only one of two listeners may get a message. A broadcast reaches a group
// once at each shop (docs/reference/link.md, "Live subjects").
func sameGroup(x, y *listener) bool {
	return x == y || x.group != "" && x.group == y.group && x.topic == y.topic && (!x.topic.broadcast || x.at == y.at || !x.at.isShop && !y.at.isShop)
}

// checkArrivals finds the copies of b that must not exist.
func (l *liveTraffic) checkArrivals(b *bulletin) error {
	inForce := l.paths.atHub
	if l.options["entries"] == "file" {
		inForce = atOnce
	}
	for i, a := range b.arrivals {
		shops, _ := b.links(a.to.at)
		if !a.to.wants(b) || slices.ContainsFunc(shops, func(shop *machine) bool {
			return !l.entries[shopTopic{shop, b.topic}].ever(b.made, a.when, inForce, b.fits) || l.paths.lockedOut(shop, b.made, a.when)
		}) {
			return leaked("%v has reached %v, although no entry permits that", b, a.to)
		}
		if b.refused {
			return doubled(`%v has got "no responders", and has reached %v`, b, a.to)
		}
		for _, earlier := range b.arrivals[:i] {
			if sameGroup(earlier.to, a.to) {
				return doubled("%v has reached %v and %v", b, earlier.to, a.to)
			}
		}
	}
	return nil
}

func (l *liveTraffic) checkListeners(b *bulletin) error {
	for _, x := range l.listeners {
		if x.group == "" && !b.reached(x) && l.expects(x, b) && l.calm(b, x) {
			return vanished("%v has not reached %v", b, x)
		}
	}
	return nil
}

// checkGroups demands that a group gets b, unless it may have gone to a member that could not take it.
func (l *liveTraffic) checkGroups(b *bulletin) error {
	for _, x := range l.listeners {
		if x.group == "" || !x.wants(b) || slices.ContainsFunc(b.arrivals, func(a hearing) bool { return sameGroup(a.to, x) }) || !l.expects(x, b) {
			continue
		}
		if !slices.ContainsFunc(l.listeners, func(y *listener) bool { return sameGroup(x, y) && l.mayHaveLost(y, b) }) {
			return vanished("%v has reached no member of the group of %v", b, x)
		}
	}
	return nil
}

func (l *liveTraffic) mayHaveLost(x *listener, b *bulletin) bool {
	due := l.paths.arrival(b.made)
	if !x.wants(b) || x.from.After(due) {
		return false
	}
	if x.until.Before(due) && !l.paths.arrival(x.until).Before(b.made) || !l.calm(b, x) {
		return true
	}
	shops, _ := b.links(x.at)
	return !l.carried(b, x.at) && !slices.ContainsFunc(shops, func(shop *machine) bool {
		return !l.entries[shopTopic{shop, b.topic}].ever(b.made, due, l.paths.reaching(shop), b.fits)
	})
}

// checkAnswers demands one answer from each listener that has got a request. An answer needs no entry.
func (l *liveTraffic) checkAnswers(b *bulletin) error {
	for i, x := range b.answers {
		if slices.Contains(b.answers[:i], x) {
			return doubled("the answer of %v to %v has arrived twice", x, b)
		}
	}
	for _, a := range b.arrivals {
		if !b.asks || slices.Contains(b.answers, a.to) {
			continue
		}
		if due := l.paths.arrival(a.when); b.sender.until.After(due) && a.to.until.After(a.when) && l.paths.calm(b.made, due, b.from, a.to.at) {
			return vanished("the answer of %v to %v has not arrived", a.to, b)
		}
	}
	return nil
}

// checkOrder compares each message with the previous one from the same client to the same listener.
func (l *liveTraffic) checkOrder() error {
	type pair struct {
		from *stay
		to   *listener
	}
	type previous struct {
		*bulletin
		hearing
	}
	last := map[pair]previous{}
	for _, b := range l.bulletins {
		for _, a := range b.arrivals {
			p := last[pair{b.sender, a.to}]
			if p.bulletin != nil && p.nth > a.nth && !l.mayOvertake(p.bulletin, p.hearing) {
				return doubled("%v has overtaken %v at %v", b, p.bulletin, a.to)
			}
			last[pair{b.sender, a.to}] = previous{b, a}
		}
	}
	return nil
}

// mayOvertake reports whether a later message may pass b: with a higher priority (docs/reference/link.md,
// "Priorities"), or through another node ("Live subjects"), such as one that has lost a member of the group.
func (l *liveTraffic) mayOvertake(b *bulletin, a hearing) bool {
	shops, _ := b.links(a.to.at)
	for _, shop := range shops {
		s := l.entries[shopTopic{shop, b.topic}]
		has := func(high bool) bool {
			return s.ever(b.made, a.when, l.paths.reaching(shop), func(e liveEntry) bool { return e.priority == "high" == high })
		}
		if has(true) && has(false) {
			return true
		}
	}
	passedOn := a.to.group != "" && slices.ContainsFunc(l.listeners, func(x *listener) bool {
		near := func(t time.Time) bool { return t.Sub(b.made).Abs() < transit }
		shutOut := func(e *event) bool { return e.at == x.at && near(e.from) }
		return sameGroup(x, a.to) && x.wants(b) && (near(x.until) || slices.ContainsFunc(l.c.eventsOf(revoked), shutOut))
	})
	return len(l.c.hubs) > 1 && (passedOn || !l.paths.calm(b.made, a.when, b.from, a.to.at) ||
		l.c.during(b.made.Add(-handover), a.when, l.c.machines(), replanned, reloaded, drained))
}

// counters returns a shop's own counts for a topic, since its start.
func (st shopTopic) counters(status *live.Status) (up, down live.Counters) {
	for _, e := range status.Entries {
		switch {
		case !st.has(e.Subject()):
		case e.IsUp():
			up = e.Counters
		default:
			down = e.Counters
		}
	}
	return up, down
}

func (st shopTopic) has(subject string) bool { return strings.HasPrefix(subject, st.topic.name+".") }

// saveDrops keeps the counts that a restart resets (docs/reference/link.md, "When a message does not arrive").
func (l *liveTraffic) saveDrops(shop *machine) {
	status, err := shop.Status()
	for _, t := range l.topics {
		sum := l.earlier[shopTopic{shop, t}]
		if sum.AtLeast = sum.AtLeast || err != nil; err == nil && status.Live != nil {
			sum.Dropped, sum.AtLeast = sum.Dropped+status.Live.Dropped, sum.AtLeast || status.Live.AtLeast
		}
		l.earlier[shopTopic{shop, t}] = sum
	}
}

// traffic is what the clients know of one direction of a shop's entry.
type traffic struct {
	published, arrived uint64
	lost               []*bulletin // the link has taken them, and a listener has waited in vain
}

func (l *liveTraffic) traffic(st shopTopic, up bool) (t traffic) {
	for _, b := range l.bulletins {
		if _, leads := b.links(st.shop); b.topic != st.topic || up != (b.from == st.shop) || !leads {
			continue
		}
		beyond := func(x *listener) bool { return (x.at == st.shop) != up }
		for _, group := range []string{"desk", "crew"} { // a cluster may send a group its own copy
			if !up && len(l.c.hubs) > 1 && slices.ContainsFunc(l.listeners, func(x *listener) bool { return x.group == group && beyond(x) && x.wants(b) }) {
				t.published++
			}
		}
		if t.published++; slices.ContainsFunc(b.arrivals, func(a hearing) bool { return beyond(a.to) }) {
			t.arrived++
		} else if l.takenByLink(b, st.shop) && slices.ContainsFunc(l.listeners, func(x *listener) bool {
			return beyond(x) && (!up || !x.at.isShop) && x.group == "" && l.expects(x, b) && x.until.After(b.made.Add(time.Minute)) && (!up || l.besideLink(b, x.at, st.shop))
		}) {
			t.lost = append(t.lost, b)
		}
	}
	return t
}

// takenByLink reports whether the shop's link has surely accepted b. For a request, only the link can have
// kept "no responders" from its publisher.
func (l *liveTraffic) takenByLink(b *bulletin, shop *machine) bool {
	up := b.from == shop
	if b.refused || !up && !l.besideLink(b, b.from, shop) {
		return false
	}
	if !b.asks {
		return l.beforeAway(b, shop)
	}
	return !l.c.mayOverhear(b) && !slices.ContainsFunc(l.listeners, func(x *listener) bool {
		return (x.at == shop) == up && x.wants(b) && !x.from.After(b.made) && !l.paths.reaching(x.at)(x.until).Before(b.made)
	})
}

// beforeAway reports whether b has met a calm link, or a cut that no end can have noticed yet. That takes
// about two seconds (docs/reference/link.md, "Live subjects").
func (l *liveTraffic) beforeAway(b *bulletin, shop *machine) bool {
	from := b.made.Add(-time.Second)
	return l.paths.calm(from.Add(-handover), from, shop) && !l.c.during(from.Add(-handover), b.made, l.c.ends(shop), replanned, reloaded, drained) &&
		!slices.ContainsFunc(l.c.eventsOf(disturbances...), func(e *event) bool {
			isCut := e.at == shop && e.way != "" // a reset has no way, and is noticed at once
			return !isCut && slices.Contains(l.c.ends(shop), e.at) && !e.from.Before(from) && !e.from.After(b.made)
		})
}

// besideLink reports whether no route or gateway between a node and the shop's link can have lost b. They
// do not count what is on their lines (docs/reference/cluster.md, "Limits"), or what meets the end of an edge's
// subscription. A node that stops moves its edges first.
func (l *liveTraffic) besideLink(b *bulletin, node, shop *machine) bool {
	if len(l.c.hubs) == 1 && node == l.c.hubs[0] {
		return true
	}
	until := b.made.Add(time.Minute)
	if node != b.from && l.paths.calm(b.made, until, node) {
		return true
	}
	stops := slices.DeleteFunc(l.c.eventsOf(disturbances...), func(e *event) bool {
		return e.from.After(until) || !slices.Contains(l.paths.scope(node), e.at) && e.at != shop ||
			slices.ContainsFunc(l.paths.recoveries(shop), func(t time.Time) bool { return t.After(e.until) && t.Before(b.made) }) && !slices.Contains(l.c.far, e.at)
	})
	return len(stops) == 1 && stops[0].cause == stopped && stops[0].at != node && len(l.c.hubs) > 1 && slices.Contains(l.c.hubs, stops[0].at)
}

// checkAway demands "no responders" from about two seconds after the first message that meets a cut, at
// each end that hears nothing (docs/reference/link.md, "Live subjects").
func (l *liveTraffic) checkAway(st shopTopic) error {
	for _, cut := range l.c.eventsOf(lineCut) {
		if cut.at != st.shop || !l.paths.calm(cut.from.Add(-handover), cut.from.Add(-time.Nanosecond), st.shop) {
			continue
		}
		first := map[bool]time.Time{}
		for _, b := range l.bulletins {
			up := b.from == st.shop
			if _, leads := b.links(st.shop); b.topic != st.topic || !b.asks || !leads || !b.made.After(cut.from) || !b.made.Before(cut.until) ||
				!b.sender.until.After(b.made.Add(transit)) || !l.takenByLink(b, st.shop) {
				continue
			}
			if up && cut.way == "out" || !up && cut.way == "in" {
				continue
			}
			if first[up].IsZero() {
				first[up] = b.made
			}
			if b.made.Sub(first[up]) > aftermath && !l.c.during(cut.from.Add(-handover), b.made, l.c.ends(st.shop), replanned, reloaded, drained, stopped, limited) {
				return stuck(`%v has not got "no responders", although the line was cut at %s`, b, cut.from.Format("15:04:05.000"))
			}
		}
	}
	return nil
}

// checkCounts compares the counts of a shop's entries with what the clients saw.
func (l *liveTraffic) checkCounts(st shopTopic) error {
	status, err := st.shop.Status()
	if err != nil {
		return err
	}
	row, err := l.c.atHub(st.shop)
	if err != nil {
		return err
	}
	ownUp, ownDown := st.counters(status.Live)
	restarted := l.c.ever([]*machine{st.shop}, stopped, crashed)
	for up, own := range map[bool]live.Counters{true: ownUp, false: ownDown} {
		if up && !st.topic.up || !up && !st.topic.down && !st.topic.broadcast {
			continue
		}
		var hub, other fleet.Live
		for _, x := range row.Live {
			if x.Subject == "" {
				other = x
			} else if st.has(x.Subject) && up == (x.Direction == "up") {
				hub = x
			}
		}
		t, earlier := l.traffic(st, up), l.earlier[st]
		crossed, atHub := own.Sent+own.Received, hub.Dropped-hub.DroppedAtEdge
		dropped := own.Dropped + earlier.Dropped + atHub + other.Dropped - other.DroppedAtEdge
		// A start may count the last run's drops for no entry. So do the messages of an entry that has ended on their way.
		if restarted || !up && l.c.ever([]*machine{st.shop}, reloaded, replanned) {
			dropped += status.Live.Other.Dropped
		}
		switch {
		case crossed < t.arrived && !restarted:
			return vanished("%d messages have crossed %s of %s, but it counts %+v", t.arrived, hub.Label(), st.shop.Name, own)
		case crossed+own.Dropped > t.published || own.Dropped+atHub > t.published-t.arrived || hub.Msgs > t.published:
			return doubled("%d of %d messages have crossed %s of %s, but it counts %+v and the hub %+v", t.arrived, t.published, hub.Label(), st.shop.Name, own, hub)
		case dropped < uint64(len(t.lost)) && !own.AtLeast && !earlier.AtLeast && !hub.AtLeast && !l.c.ever([]*machine{st.shop}, restored, replaced):
			return vanished("%s of %s has lost %d messages from %v to %v, but it counts %+v and the hub %+v",
				hub.Label(), st.shop.Name, len(t.lost), t.lost[0], t.lost[len(t.lost)-1], own, hub)
		case (own.AtLeast || hub.AtLeast) && !l.c.ever(l.c.ends(st.shop), disturbances...):
			return hidden(`%s of %s counts "at least" without a cause: %+v, and at the hub %+v`, hub.Label(), st.shop.Name, own, hub)
		case (own.Dropped > 0 && time.Since(own.LastDrop) < 14*time.Minute || hub.Dropping(time.Now().Add(time.Minute))) && well(l.c.ends(st.shop)...):
			return hidden("each status is well, but %s of %s counts %+v and the hub %+v", hub.Label(), st.shop.Name, own, hub)
		}
	}
	return nil
}
