package company

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"petiole/internal/base/subject"
)

// This file is the model of the activity plant. Phrases in quotes summarize docs/reference/mqtt.md
// and internal/mqtt/behaviour.md.

const (
	// spread is the time in which a sound company passes on a message, a subscription or a permission.
	spread = time.Second
	// recovery is the time in which links and clusters get over a trouble.
	recovery = time.Minute
)

func (p *plant) check() error {
	if err := cmp.Or(p.pool.idle(), p.checkStreams()); err != nil {
		return err
	}
	p.pool.Lock()
	lost, err := p.checkPromises()
	for _, d := range p.listeners {
		err = cmp.Or(p.checkArrivals(d), p.checkRepeats(d), err)
	}
	err = cmp.Or(err, p.checkProbes())
	p.pool.Unlock()
	if err != nil {
		return err
	}
	return p.c.counted(lost)
}

// publications lists all that were sent, oldest first.
func (p *plant) publications() []*publication {
	list := slices.SortedFunc(maps.Values(p.published), func(a, b *publication) int { return a.message.id - b.message.id })
	return slices.DeleteFunc(list, func(pub *publication) bool { return pub.sends == 0 })
}

// checkStreams checks that an acknowledgement covers the stream PLANT.
func (p *plant) checkStreams() error {
	for _, at := range p.c.places() {
		if p.c.ever([]*machine{at}, replaced) { // new hardware lacks the stream
			continue
		}
		copies, err := p.c.copiesIn(at, "PLANT")
		if err != nil {
			return err
		}
		p.pool.Lock()
		for _, pub := range p.publications() {
			n := copies[pub.message]
			switch {
			case n > pub.copies():
				err = doubled("%v is %d times in PLANT at %s", pub, n, at.Name)
			case n == 0 && pub.subject == "plant.here.a" && p.c.samePlace(at, pub.from) && pub.qos > 0 && !pub.acked.IsZero() &&
				!p.c.wentBack(pub.sent, pub.acked, at):
				err = vanished("%v is not in PLANT at %s", pub, at.Name)
			}
		}
		p.pool.Unlock()
		if err != nil {
			return err
		}
	}
	return nil
}

// copiesIn counts the messages of a stream.
func (c *company) copiesIn(at *machine, stream string) (map[*message]int, error) {
	stored, err := c.read(at, stream)
	copies := map[*message]int{}
	for _, raw := range stored {
		copies[c.identify(raw.Data)]++
	}
	return copies, err
}

func (d *device) isMember() bool { return strings.HasPrefix(d.subs[0].filter, "$share/") }

// pattern returns the filter as a subject.
func (s *deviceSub) pattern() string {
	if s.device.isMember() {
		return "plant.>"
	}
	return strings.NewReplacer("/", ".", "+", "*", "#", ">").Replace(s.filter)
}

func (s *deviceSub) matches(topic string) bool {
	return subject.Overlaps(s.pattern(), strings.ReplaceAll(topic, "/", "."))
}

// path lists the machines that a message needs between two places, or none if it must not get there.
func (p *plant) path(from *machine, topic string, to *machine) []*machine {
	switch c := p.c; {
	case c.samePlace(from, to):
		return c.place(to)
	case from.isShop && (to.isShop || !strings.HasPrefix(topic, "plant/up/")), to.isShop && !strings.HasPrefix(topic, "plant/down/"):
		return nil
	default:
		return slices.Concat(c.place(from), c.hubs, c.place(to))
	}
}

// mayRead reports whether the permissions let s have a topic at some time between from and until, and at all times.
func (p *plant) mayRead(s *deviceSub, topic string, from, until time.Time) (sometimes, always bool) {
	return p.permits(s.device, s.filter, topic, from, until)
}

// permits is like [plant.mayRead] for any filter. With the topic as the filter, only the topic decides.
func (p *plant) permits(d *device, filter, topic string, from, until time.Time) (sometimes, always bool) {
	permitted, since := true, time.Time{}
	always = true
	note := func(end time.Time) {
		if !since.After(until) && !end.Before(from) {
			sometimes, always = sometimes || permitted, always && permitted
		}
	}
	for _, r := range p.rights {
		if d.user != fitter || !p.c.samePlace(r.at, d.home) {
			continue
		}
		if nodes := p.c.place(r.at); len(nodes) == 1 {
			note(r.until)
		} else if p.c.troubled(r.from.Add(-recovery), r.until.Add(spread), nodes...) { // the queue's leader decides
			note(r.until.Add(recovery))
		} else {
			note(r.until.Add(spread))
		}
		since = r.from
		permitted = r.choice == "all" || r.choice == "not-b" && !strings.HasSuffix(topic, "/b") ||
			r.choice == "a" && strings.HasSuffix(filter, "/a") && strings.HasSuffix(topic, "/a")
	}
	note(until)
	return sometimes, always
}

// checkArrivals checks that a device has got only what it had asked for, and may read.
func (p *plant) checkArrivals(d *device) error {
	for _, got := range d.got {
		pub := p.published[got.message]
		if pub == nil || got.Topic != topicOf(pub.subject) {
			// "Only publications are queued."
			if d.persistent && (got.QoS > 0 && !strings.HasPrefix(got.Topic, "pos/") || d.isMember() && pub != nil) {
				return leaked("%v has got %v on %s at QoS %d, which is no publication", d, got.message, got.Topic, got.QoS)
			}
			continue
		}
		if p.path(pub.from, got.Topic, d.home) == nil {
			return leaked("%v has got %v, which no live entry carries", d, pub)
		}
		published, written := got.at, got.at // the latest time of the one, and the earliest of the other
		if pub.qos > 0 && !pub.acked.IsZero() && p.c.samePlace(pub.from, d.home) && d.persistent && !d.isMember() {
			published = pub.acked
		}
		if stalled := got.conn.stalled; !stalled.IsZero() && !got.at.Before(stalled) && !got.at.After(got.conn.unstalled) {
			written = stalled
		}
		// If a reload denies a filter, "what was queued for it earlier arrives if the user may still read that topic".
		readable, _ := p.permits(d, got.Topic, got.Topic, written, got.at)
		queued := readable && got.QoS > 0 && (d.persistent || !d.isMember())
		if !slices.ContainsFunc(d.subs, func(s *deviceSub) bool {
			then, _ := p.mayRead(s, got.Topic, pub.sent, published)
			return s.matches(got.Topic) && !s.asked.IsZero() && (s.left.IsZero() || !s.left.Before(pub.sent)) && then
		}) || !queued && !slices.ContainsFunc(d.subs, func(s *deviceSub) bool {
			now, _ := p.mayRead(s, got.Topic, written, got.at)
			return now
		}) {
			return leaked("%v has got %v at %s without a subscription that may read it", d, pub, got.at.Format(time.StampMilli))
		}
	}
	return nil
}

// checkRepeats checks that "resends happen only when a session resumes", and then only at QoS 1.
func (p *plant) checkRepeats(d *device) error {
	earlier := map[*message][]arrival{}
	for _, got := range d.got {
		pub := p.published[got.message]
		if pub == nil || got.Topic != topicOf(pub.subject) {
			continue
		}
		n := 1
		for _, e := range earlier[got.message] {
			if e.conn == got.conn || !d.isMember() && !got.repeat && !e.repeat && (got.QoS != 1 || !d.persistent) {
				n++
			}
		}
		if n > pub.copies() && (!d.isMember() || !p.backlogMayRepeat(pub, d)) {
			return doubled("%v has got %v %d times, last at QoS %d", d, pub, n, got.QoS)
		}
		earlier[got.message] = append(earlier[got.message], got)
	}
	return nil
}

// backlogMayRepeat reports whether the queue's leader may have forgotten that d took the message: "If the server
// crashes just then, a second member may get the same message".
func (p *plant) backlogMayRepeat(pub *publication, d *device) bool {
	nodes := p.c.place(d.home)
	return slices.ContainsFunc(d.got, func(got arrival) bool {
		return got.message == pub.message && !d.persistent && (p.c.during(got.at, got.at.Add(recovery), nodes, crashed) ||
			len(nodes) > 1 && p.c.troubled(got.at.Add(-recovery), got.at.Add(spread), nodes...))
	})
}

func (d *device) has(m *message) bool {
	return slices.ContainsFunc(d.got, func(got arrival) bool { return got.message == m && got.Topic == topicOf(m.subject) })
}

// checkPromises returns the messages that are missing for a cause which the product must count.
func (p *plant) checkPromises() (lost []loss, _ error) {
	for _, pub := range p.publications() {
		if err := p.checkOneMember(pub); err != nil {
			return nil, err
		}
		for _, d := range p.listeners {
			for _, s := range d.subs {
				if !p.promised(pub, s) || d.has(pub.message) || d.isMember() && p.leftToGroup(pub, s) {
					continue
				}
				at := p.mayDrop(pub, s)
				if len(at) == 0 {
					return nil, vanished("%v has not reached %v through %s", pub, d, s.filter)
				}
				lost = append(lost, loss{pub.message, at})
			}
		}
	}
	return lost, nil
}

// promised reports whether s must get the message.
func (p *plant) promised(pub *publication, s *deviceSub) bool {
	c, d, topic := p.c, s.device, topicOf(pub.subject)
	path := p.path(pub.from, topic, d.home)
	if pub.acked.IsZero() || s.granted.IsZero() || !s.granted.Before(pub.sent) || !s.matches(topic) || path == nil {
		return false
	}
	from, until := pub.sent, pub.acked
	queued := d.persistent && min(pub.qos, s.qos) > 0
	if !queued || !c.samePlace(pub.from, d.home) {
		if until = until.Add(spread); c.troubled(from.Add(-recovery), until, path...) {
			until = until.Add(recovery)
		}
	}
	if !c.samePlace(pub.from, d.home) {
		if from = s.granted; !p.knownAcross(pub, s, path) {
			return false
		}
	}
	if _, always := p.mayRead(s, topic, from.Add(-spread), until); !always {
		return false
	}
	if queued {
		return s.ended.IsZero() || p.listened(s, pub, path)
	}
	// Without the queue a message needs a sound way. A repeat at QoS 2 reaches "other subscribers at most once".
	if pub.sends > 1 || d.isMember() && pub.qos == 0 {
		return false
	}
	if conn := d.conn(); conn != nil && s.ended.IsZero() && conn.accepted.Before(pub.sent) && conn.at == pub.via {
		return s.qos > 0 && pub.qos > 0 || p.unchanged(s, pub)
	}
	return p.listened(s, pub, path)
}

// unchanged reports whether s could read the message ever since it was sent.
func (p *plant) unchanged(s *deviceSub, pub *publication) bool {
	_, always := p.mayRead(s, topicOf(pub.subject), pub.sent, time.Now())
	return always
}

// listened reports whether s had ample time to get the message in a sound company.
func (p *plant) listened(s *deviceSub, pub *publication, path []*machine) bool {
	until := pub.acked.Add(5 * spread)
	return !s.device.isMember() && !p.c.troubled(pub.sent.Add(-recovery), until, path...) && (s.ended.IsZero() || s.ended.After(until)) &&
		slices.ContainsFunc(s.device.conns, func(conn *mqttConn) bool {
			return !conn.accepted.IsZero() && conn.accepted.Add(spread).Before(pub.sent) && (conn.ended.IsZero() || conn.ended.After(until)) &&
				(conn.unstalled.Before(pub.sent) || conn.stalled.After(until))
		})
}

// knownAcross reports whether the publisher's place knew of s: it "had a subscriber when it was last linked".
func (p *plant) knownAcross(pub *publication, s *deviceSub, path []*machine) bool {
	c, home, known := p.c, s.device.home, s.granted.Add(spread)
	switch {
	case c.wentBack(s.granted, time.Now(), pub.from), c.wentBack(s.granted, time.Now(), c.hubs[0]):
		return false
	case home.isShop && c.during(s.granted, pub.acked.Add(recovery), []*machine{home}, revoked): // "or until you revoke the edge"
		return false
	case (pub.from.isShop || home.isShop) && slices.ContainsFunc(c.far, func(m *machine) bool { return slices.Contains(path, m) }) &&
		c.troubled(pub.sent.Add(-recovery), pub.acked.Add(recovery), path...): // "Other subscribers beyond the cut miss messages"
		return false
	}
	return known.Before(pub.sent) && !c.troubled(s.granted.Add(-recovery), known, path...)
}

// mayDrop lists the machines at which a cause of the table "Losses", or the link, may have dropped the message for s.
func (p *plant) mayDrop(pub *publication, s *deviceSub) (at []*machine) {
	if min(pub.qos, s.qos) == 0 { // "Overlapping filters get one copy, at their highest QoS."
		i := slices.IndexFunc(s.device.subs, func(o *deviceSub) bool { return min(pub.qos, o.qos) > 0 && p.promised(pub, o) })
		if i < 0 {
			return nil
		}
		s = s.device.subs[i]
	}
	takers := []*deviceSub{s}
	if s.device.isMember() {
		takers = p.members(s)
	}
	for _, m := range takers {
		if p.mayDropAt(pub, m) {
			at = append(at, p.path(pub.from, topicOf(pub.subject), m.device.home)...)
		}
	}
	return at
}

func (p *plant) mayDropAt(pub *publication, s *deviceSub) bool {
	d := s.device
	path := p.path(pub.from, topicOf(pub.subject), d.home)
	crossed := !p.c.samePlace(pub.from, d.home) && (pub.from.isShop || d.home.isShop)
	return path != nil && (d.persistent && p.c.queueMayDrop(d.home, pub.sent) || !p.unchanged(s, pub) ||
		crossed && (p.c.troubled(pub.sent.Add(-recovery), pub.acked.Add(recovery), path...) || d.isMember() && !s.ended.IsZero()))
}

// members lists all subscriptions of a group.
func (p *plant) members(s *deviceSub) (list []*deviceSub) {
	for _, d := range p.listeners {
		for _, m := range d.subs {
			if m.filter == s.filter && !m.asked.IsZero() {
				list = append(list, m)
			}
		}
	}
	return list
}

// leftToGroup reports whether another member of the group has the message, or may have taken it with it.
func (p *plant) leftToGroup(pub *publication, s *deviceSub) bool {
	return slices.ContainsFunc(p.members(s), func(m *deviceSub) bool {
		d, nodes := m.device, p.c.place(m.device.home)
		switch {
		case d.has(pub.message):
			return true
		case p.path(pub.from, topicOf(pub.subject), d.home) == nil:
			return false
		case d.persistent && p.c.wentBack(time.Time{}, time.Now(), d.home): // a backup has brought the session back
			return true
		case !d.persistent && (pub.sends > 1 || p.c.troubled(pub.sent.Add(-recovery), pub.acked.Add(spread), slices.Concat(nodes, p.c.place(pub.from))...) &&
			!pub.from.isShop && !d.home.isShop && len(p.c.hubs)+len(p.c.far) > 1): // routes and gateways store nothing
			return true
		case m.ended.IsZero() || !m.left.IsZero() && m.left.Add(spread).Before(pub.sent):
			return false
		}
		// "Another member gets the message, unless it was sent at QoS 2." A session that is not persistent ends
		// with its server, and the last subscription at a place "discards its messages without a loss".
		return min(pub.qos, m.qos) == 2 || !d.persistent && p.c.during(pub.sent, m.left, nodes, crashed, stopped) ||
			!p.c.samePlace(d.home, s.device.home) && (d.persistent || p.c.samePlace(d.home, pub.from) || !d.home.isShop && !pub.from.isShop)
	})
}

// checkOneMember checks that only one member of the group at QoS 2 has a message.
func (p *plant) checkOneMember(pub *publication) error {
	var takers []*device
	for _, d := range p.listeners {
		if d.subs[0].filter != "$share/qos2/plant/#" || !d.has(pub.message) || pub.qos == 1 {
			continue
		}
		// "If a member's permissions shrink while a QoS 2 message is in flight, two members may get it", and between
		// nodes "while a $MQTT_msgs has no leader or refuses a message".
		if p.backlogMayRepeat(pub, d) || !p.unchanged(d.subs[0], pub) || p.c.wentBack(pub.sent, time.Now(), d.home) ||
			len(p.c.far) > 0 && p.c.troubled(pub.sent.Add(-recovery), time.Now(), slices.Concat(p.c.hubs, p.c.far)...) ||
			p.mayCrossNodes(pub, d) && p.c.troubled(pub.sent.Add(-recovery), cmp.Or(pub.acked, time.Now()), p.c.hubs...) {
			return nil
		}
		takers = append(takers, d)
	}
	if len(takers) > 1 {
		return doubled("%v has reached %v of one group", pub, takers)
	}
	return nil
}

// mayCrossNodes reports whether a hub's client has published a message that may have reached d through another node.
func (p *plant) mayCrossNodes(pub *publication, d *device) bool {
	elsewhere := slices.ContainsFunc(d.conns, func(conn *mqttConn) bool { return conn.at != pub.via })
	return len(p.c.hubs) > 1 && !pub.from.isShop && (elsewhere || pub.sends > 1)
}

// checkProbes checks that "a session that is away keeps no consumer alive, and is no responder".
func (p *plant) checkProbes() error {
	for _, pr := range p.probes {
		if p.c.troubled(pr.from.Add(-recovery), pr.until, p.c.machines()...) {
			continue
		}
		if !slices.ContainsFunc(p.listeners, func(d *device) bool {
			return p.path(pr.at, pr.topic, d.home) != nil && slices.ContainsFunc(d.subs, func(s *deviceSub) bool { return s.matches(pr.topic) }) &&
				slices.ContainsFunc(d.conns, func(conn *mqttConn) bool {
					return !conn.dialed.After(pr.until) && (conn.ended.IsZero() || conn.ended.Add(spread).After(pr.from))
				})
		}) {
			return leaked("a %s at %s has found a subscriber to %s at %s, but no device was connected", pr.kind, pr.at.Name, pr.topic, pr.from.Format(time.StampMilli))
		}
	}
	return nil
}
