package service

import (
	"cmp"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/mqttheader"
	"petiole/internal/nats/wire"
)

// This file passes the messages of a shared subscription that no session takes to the group's clients, which are its
// members without a persistent session. The broker does not report when a client joins or has room, so a group with a
// backlog polls. A message is passed first and recorded afterwards: a crash may repeat it, but does not lose it.

const (
	feedAfter = 10 * time.Millisecond  // the time that the sessions get first
	busyPoll  = 100 * time.Millisecond // the longest pause while the clients are full
	idlePoll  = time.Second            // the pause while no client wants the messages
	// returnedPause is how long a message stays on this node after another node has returned it.
	returnedPause = time.Minute
	// maxOrphanBytes limits the memory for the messages of groups whose last session has ended.
	maxOrphanBytes = 16 << 20

	orphanReason = "the last persistent member of its shared subscription has ended"
)

// passing is the state of all feeds. The lock guards it, except for returnedAt.
type passing struct {
	groups      map[string]*groupFeed
	held        map[uint64]int            // counts the offers of a message that are open, or taken and not recorded
	stalled     map[*sessionConn]struct{} // they have a held message in flight
	orphanBytes int
	returnedAt  atomic.Int64 // when another node last returned a message, on the age clock
}

func (p *passing) init() {
	p.groups, p.held, p.stalled = map[string]*groupFeed{}, map[uint64]int{}, map[*sessionConn]struct{}{}
}

// groupFeed passes on the messages of one group. One round runs at a time.
type groupFeed struct {
	group   string
	timer   *time.Timer
	pause   retry.Backoff // before the current round
	taken   []uint64      // clients have these messages, and the backlog still has them too
	from    uint64        // the clients have refused the waiting messages below this sequence
	rescan  time.Time     // when they get those again
	orphans []sharedMessage
}

// sharedMessage is a message on its way to a client.
type sharedMessage struct {
	mqttsession.Message
	seq      uint64
	envelope mqttsession.Envelope
	orphan   bool // the queue no longer has it
}

func (m *sharedMessage) size() int { return len(m.Subject) + len(m.Header) + len(m.Data) + 256 }

// Waiting implements [mqttsession.Observer].
func (q *Sessions) Waiting(group string) { q.feedOf(group) }

func (q *Sessions) feedOf(group string) *groupFeed {
	g := q.passing.groups[group]
	if g == nil {
		g = &groupFeed{group: group}
		g.timer = time.AfterFunc(feedAfter, func() { q.env.Life.Go(func() { q.feed(g) }) })
		q.passing.groups[group] = g
	}
	return g
}

// Abandoned implements [mqttsession.Observer]. If the group has no other member, its subscription has ended, and
// nothing is lost.
func (q *Sessions) Abandoned(group string, seqs []uint64) {
	var g *groupFeed
	for i, seq := range seqs {
		m, ok := q.loadShared(seq)
		switch {
		case !ok:
			continue
		case g == nil && !q.acc.HasMember(m.Subject, group):
			return
		case g == nil:
			g = q.feedOf(group)
			if g.timer.Stop() {
				g.timer.Reset(feedAfter)
			}
		}
		if q.passing.orphanBytes+m.size() > maxOrphanBytes {
			q.discardAll(seqs[i:], orphanReason)
			break
		}
		if !slices.Contains(g.taken, seq) {
			m.orphan = true
			g.orphans = append(g.orphans, m)
			q.passing.orphanBytes += m.size()
		}
	}
	if g != nil {
		slices.SortFunc(g.orphans, func(a, b sharedMessage) int { return cmp.Compare(a.seq, b.seq) })
	}
}

// loadShared reads a message of the queue. The caller holds the lock.
func (q *Sessions) loadShared(seq uint64) (sharedMessage, bool) {
	msg, err := q.r.Store.Load(seq)
	if err != nil {
		return sharedMessage{}, false
	}
	e, _ := mqttsession.ReadEnvelope(msg.Header)
	m := mqttsession.Message{Subject: msg.Subject, Reply: e.Reply, Header: mqttsession.Unwrap(msg.Header), Data: msg.Data}
	return sharedMessage{Message: m, seq: seq, envelope: e}, true
}

// stopFeeds ends all feeds. The caller holds the lock.
func (q *Sessions) stopFeeds() {
	for _, g := range q.passing.groups {
		g.timer.Stop()
		for i := range g.orphans {
			q.discardOrphan(g, &g.orphans[i])
		}
		g.orphans = nil
	}
}

func (q *Sessions) discardOrphan(g *groupFeed, m *sharedMessage) {
	if q.acc.HasMember(m.Subject, g.group) && !mqttsession.Expired(m.Header, waited(&m.envelope, q.now())) {
		q.discard(orphanReason)
	}
}

// feed offers some messages of a group to its clients, records those that they take, and plans the next round.
func (q *Sessions) feed(g *groupFeed) {
	q.r.Lock()
	defer q.r.Unlock()
	if time.Now().After(g.rescan) {
		g.from = 0
	}
	next, pause := g.from, time.Duration(0)
	for n, size := 0, 0; n < fetchMessages && size < fetchBytes && pause == 0; n++ {
		m, ok := q.nextShared(g, next)
		if !ok {
			pause = idlePoll
			break
		}
		result := q.pass(g, &m)
		if !m.orphan {
			next = m.seq + 1
		}
		size += m.size()
		if result == broker.OfferBusy {
			pause = g.pause.Next(time.Millisecond, busyPoll)
		}
		if result == broker.OfferTaken {
			g.pause = 0
		}
	}
	if len(g.taken) > 0 {
		q.recordPassed(g)
		pause = 0
	}
	if seq, _ := q.m.NextWaiting(g.group, 0); q.closed || seq == 0 && len(g.orphans) == 0 {
		delete(q.passing.groups, g.group)
		return
	}
	g.pause = retry.Backoff(pause)
	g.timer.Reset(pause)
}

// nextShared returns the next message to offer. The caller holds the lock.
func (q *Sessions) nextShared(g *groupFeed, from uint64) (sharedMessage, bool) {
	if q.closed {
		return sharedMessage{}, false
	}
	if len(g.orphans) > 0 {
		return g.orphans[0], true
	}
	for q.r.Machine.Rules() >= stream.RulesFourth { // earlier rules would keep a passed message
		seq, subjects := q.m.NextWaiting(g.group, from)
		if seq == 0 || !slices.ContainsFunc(subjects, func(s string) bool { return q.acc.HasClient(s, g.group) }) {
			break
		}
		if m, ok := q.loadShared(seq); ok {
			return m, true
		}
		from = seq + 1
	}
	return sharedMessage{}, false
}

// pass offers one message, and notes the result. The caller holds the lock, which pass releases for the offer.
func (q *Sessions) pass(g *groupFeed, m *sharedMessage) broker.OfferResult {
	now := q.now()
	age := waited(&m.envelope, now)
	result := broker.OfferTaken // by no client, if none may get it
	q.passing.held[m.seq]++
	if !mqttsession.Expired(m.Header, age) && !strings.HasPrefix(m.Reply, "$JS.ACK.") { // see sessionConn.load
		returned := q.passing.returnedAt.Load()
		congested := returned != 0 && time.Duration(now-returned) < idlePoll
		how := broker.GroupOffer{Queue: g.group, Local: congested || wasReturned(m.Header) && age < returnedPause}
		q.r.Unlock()
		result = q.offer(&m.Message, how, age, !m.orphan)
		q.r.Lock()
		if congested && result == broker.OfferRefused {
			result = broker.OfferBusy
		}
	}
	switch {
	case result == broker.OfferTaken:
		q.forgetOrphan(g, m.seq) // it may have become one during the offer
	case result == broker.OfferBusy:
	case !m.orphan:
		if g.from == 0 {
			g.rescan = time.Now().Add(idlePoll)
		}
		g.from, g.rescan = m.seq+1, g.rescan.Add(time.Millisecond) // a long backlog is read less often
	case q.forgetOrphan(g, m.seq):
		q.discardOrphan(g, m)
	}
	if result == broker.OfferTaken && !m.orphan {
		g.taken = append(g.taken, m.seq)
	} else {
		q.unhold(m.seq)
	}
	return result
}

// forgetOrphan removes a message from the orphans, and reports whether it was one.
func (q *Sessions) forgetOrphan(g *groupFeed, seq uint64) bool {
	i := slices.IndexFunc(g.orphans, func(o sharedMessage) bool { return o.seq == seq })
	if i < 0 {
		return false
	}
	q.passing.orphanBytes -= g.orphans[i].size()
	copy(g.orphans[1:], g.orphans[:i]) // it is nearly always the first
	g.orphans[0] = sharedMessage{}
	g.orphans = g.orphans[1:]
	return true
}

// wasReturned reports whether another node has returned a message that the queue had passed on.
func wasReturned(header []byte) bool {
	_, ok := mqttsession.Passed(header)
	return ok
}

// offer gives a message that has waited for age to a client of a group. returnable says that the queue would take it
// back. It leaves out the flag RETAIN, because the topic may have a newer value by now. The caller holds no lock.
func (q *Sessions) offer(m *mqttsession.Message, how broker.GroupOffer, age time.Duration, returnable bool) broker.OfferResult {
	header := wire.WithoutHeaders(nil, mqttsession.Aged(m.Header, age), func(key []byte) bool {
		return string(key) == mqttheader.Retain || string(key) == mqttheader.Passed || string(key) == mqttheader.Final
	})
	before, _ := mqttsession.Passed(m.Header)
	header = wire.WithHeader(nil, header, mqttheader.Passed, strconv.FormatInt((before+age).Milliseconds(), 10))
	if !returnable {
		header = wire.WithHeader(nil, header, mqttheader.Final, "1")
	}
	return q.acc.OfferToClients(&wire.Event{Subject: []byte(m.Subject), Reply: []byte(m.Reply), Header: header, Data: m.Data}, how)
}

// recordPassed removes the messages that clients have taken from the backlog. The caller holds the lock, which
// recordPassed releases while it waits.
func (q *Sessions) recordPassed(g *groupFeed) {
	record := (&command.SessionSweep{Group: g.group, Passed: g.taken}).AppendTo(nil)
	for again := true; again; {
		result := q.submit(record)
		q.r.Unlock()
		again = errors.Is(q.await(result), mqttsession.ErrUnavailable) && q.pause()
		q.r.Lock()
	}
	for _, seq := range g.taken {
		q.unhold(seq)
	}
	g.taken = nil
}

// unhold ends the hold of one offer. The caller holds the lock.
func (q *Sessions) unhold(seq uint64) {
	p := &q.passing
	p.held[seq]--
	if p.held[seq] == 0 {
		delete(p.held, seq)
	}
	for c := range p.stalled {
		c.wake()
	}
	clear(p.stalled)
}

// untilHeld returns the flights before the first one that a client may have taken too. The caller holds the lock.
func (c *sessionConn) untilHeld(flights []mqttsession.Flight) []mqttsession.Flight {
	p := &c.q.passing
	if len(p.held) == 0 {
		return flights
	}
	i := slices.IndexFunc(flights, func(f mqttsession.Flight) bool { return f.Via != "" && p.held[f.Seq] > 0 })
	if i < 0 {
		return flights
	}
	p.stalled[c] = struct{}{}
	return flights[:i]
}
