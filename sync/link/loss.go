package link

import (
	"encoding/json"
	"strings"
	"sync/atomic"
	"time"

	"petiole/sync/frame"
	"petiole/sync/loss"
	"petiole/sync/transport"
)

// While lost packets hold up a backlog over QUIC, the link changes to TCP. That helps where the losses are
// random, because TCP has BBR, and where a firewall throttles only UDP. The link returns when the backlog
// has crossed, or when the losses hold TCP up just as much (stay.go).
//
// Each end measures its own direction, and the edge decides.

// topicLoss is the notice with which a hub sends a [loss.Limit].
const topicLoss = "loss"

// errToTCP ends a session over QUIC whose edge has a TCP connection.
var errToTCP = &frame.Error{Text: "the edge changes from QUIC to TCP, because the line loses packets"}

// heldBack is a limit, and the end that has found it.
type heldBack struct {
	loss.Limit
	end string // "edge" or "hub"
	at  time.Time
}

// cause says why the limit holds over TCP.
func (h *heldBack) cause() string {
	if h.Control == transport.Yielding {
		return "the line is congested, and the link leaves its other users their share"
	}
	return "the " + h.end + " lacks the congestion control BBR, which needs Linux: run `modprobe tcp_bbr` on its computer, and restart the " + h.end
}

// losses is what a session knows of lost packets.
type losses struct {
	watch  loss.Watch
	found  chan heldBack            // passes the limits of both ends to followLoss
	latest atomic.Pointer[heldBack] // the latest of them
}

// changes spaces out the changes to TCP. One goroutine at a time uses it: that of a session, or Edge.run between sessions.
type changes struct {
	stay   checkPacer // its pause is how long an idle link stays on TCP
	failed checkPacer // after a change that got no connection, or one that broke soon
}

// fail delays the next change. Otherwise a path that breaks TCP after its handshake would keep ending the link.
func (c *changes) fail(t *Timing) { c.failed.done(t.tcpPing(), slowAfter*t.Reconnect) }

func (l *losses) note(limit loss.Limit, end string) {
	h := heldBack{limit, end, time.Now()}
	l.latest.Store(&h)
	select {
	case l.found <- h:
	default: // followLoss is dialing, and the next limit is a few seconds away
	}
}

// checkLoss measures the hub's direction if that has a backlog, and tells the edge of a limit.
func (c *edgeConn) checkLoss() {
	if watch := &c.patrolled.losses; watch.Begin(c.Window()) {
		c.h.wg.Go(func() {
			if limit, ok := watch.Measure(c.Window()); ok {
				notice, _ := json.Marshal(limit) // cannot fail: only numbers
				c.Notify(topicLoss, notice)
			}
		})
	}
}

// onHubLoss handles a notice of topicLoss.
func (s *uplink) onHubLoss(notice []byte) {
	var limit loss.Limit
	if json.Unmarshal(notice, &limit) == nil && limit.Rate > 0 {
		s.losses.note(limit, "hub")
	}
}

// checkLoss measures the edge's direction if that has a backlog.
func (s *uplink) checkLoss() {
	if watch := &s.losses.watch; watch.Begin(s.Window()) {
		s.Go(func() error {
			if limit, ok := watch.Measure(s.Window()); ok {
				s.losses.note(limit, "edge")
			}
			return nil
		})
	}
}

// followLoss acts on each limit, and shows it in the status until the limits end. It returns errToTCP after
// it has set s.successor.
func (s *uplink) followLoss() error {
	var ended <-chan time.Time
	for {
		var cause string
		select {
		case <-s.Context().Done():
			return nil
		case <-ended:
		case limit := <-s.losses.found:
			ended = time.After(3 * s.e.conf.Timing.Idle)
			if s.d.route != nil {
				cause = limit.cause()
			} else if cause = s.leaveQUIC(&limit); cause == "" {
				s.e.log.Info("the line loses packets; the link changes to TCP until its backlog has crossed", "url", s.d.t.url)
				return errToTCP
			}
		}
		s.explainTransport(cause)
	}
}

// leaveQUIC makes a TCP connection the successor. If it does not, it says why.
func (s *uplink) leaveQUIC(limit *heldBack) (why string) {
	e, t, timing := s.e, s.d.t, &s.e.conf.Timing
	hour := slowAfter * timing.Reconnect
	switch {
	case len(t.routes) == 0:
		return "link { carrier } rules out TCP, which may be faster"
	case e.metered(): // BBR's start and the change repeat bytes
		return "the link saves its monthly budget, and so does not try TCP"
	case s.d.futile != nil && time.Since(s.began) < hour:
		return s.d.futile.cause()
	}
	dial := func() *dialed {
		r := e.single()
		r.quic, r.dial = false, false
		d := e.reach(s.Context(), t, r)
		if d != nil {
			d.lossy = limit
		}
		return d
	}
	if e.changes.failed.due() {
		if d := dial(); d != nil && s.leaveFor(d, dial) {
			e.changes.stay.done(timing.tcpPing(), hour)
			return ""
		}
		e.changes.fail(timing)
	}
	return strings.TrimSpace("the change to TCP has failed, so check that TCP reaches the hub. " + t.tcpProblems())
}

// explainTransport updates the transport's reason at both ends. cause says why lost packets slow the link down, or is empty.
func (s *uplink) explainTransport(cause string) {
	reason := s.transportReason(cause)
	s.e.mu.Lock()
	before := s.e.status.TransportReason
	s.e.status.TransportReason = reason
	s.e.mu.Unlock()
	if reason != before {
		s.Notify(topicTransport, []byte(reason))
	}
}
