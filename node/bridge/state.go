package bridge

import (
	"cmp"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/mqtt/packet"
)

const (
	// alarmAfter is how long a bridge may lack a connection, or may fail to catch up.
	alarmAfter = 5 * time.Minute
	// soundAfter is the age at which a connection ends an outage. It exceeds maxPause, so two bridges that keep taking
	// one client ID from each other never reach it.
	soundAfter = time.Minute
	// flapping is the number of shorter connections in a row after which the next one is not trusted.
	flapping = 3
)

// state judges the health of a bridge. It outlasts reloads, and reads no clock.
type state struct {
	sent, received atomic.Uint64

	mu         sync.Mutex
	outage     time.Time      // when the last sound connection ended, or the bridge began
	connected  time.Time      // zero without a connection
	brief      int            // the connections since the last sound one
	stuck      time.Time      // since when the bridge has not caught up, or zero
	err        string         // why the last attempt has ended
	version    packet.Version // of the latest connection
	lacks      string         // what the present connection lacks
	aside      string         // describes the messages that the other broker refuses
	unequal    string         // a node that lacks the bridge, or has other filters
	unreadable []string       // see [fleet.Bridge]
	waits      []fleet.BridgeWait
	standby    bool
	peer       *fleet.Bridge // the view of the node that dials in place of this one, or nil
}

func newState(now time.Time, standby bool) *state {
	return &state{outage: now, standby: standby}
}

// subscribe records the filters of `out` that this server has refused.
func (s *state) subscribe(unreadable []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unreadable = unreadable
}

func (s *state) connect(now time.Time, version packet.Version, lacks string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.connected, s.version, s.lacks = now, version, lacks
}

func (s *state) lack(lacks string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lacks = lacks
}

// setAside records how many messages the other broker refuses.
func (s *state) setAside(n int, example string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.aside = ""
	if n > 0 {
		s.aside = fmt.Sprintf("keeps %s that the broker refuses, such as %s", fleet.Plural(uint64(n), "message", "messages"), example)
	}
}

// await records the filters whose messages wait for a subscriber.
func (s *state) await(waits []fleet.BridgeWait) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.waits = waits
}

// compare records a node that would not carry the bridge's messages, or "".
func (s *state) compare(unequal string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unequal = unequal
}

// disconnect records the end of an attempt. err is nil if the bridge has ended it. disconnect reports whether a sound
// connection has ended, and whether the error is news.
func (s *state) disconnect(now time.Time, err error) (sound, news bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	was := !s.connected.IsZero()
	sound = was && (now.Sub(s.connected) >= soundAfter || err == nil && s.brief < flapping)
	if sound {
		s.outage, s.brief, s.err = now, 0, ""
	} else if was {
		s.brief++
	}
	s.connected = time.Time{}
	if err != nil {
		news = s.err != err.Error()
		s.err = err.Error()
	}
	return sound, news
}

// assign records which node dials. peer is nil if this one does, or none is known.
func (s *state) assign(now time.Time, standby bool, peer *fleet.Bridge) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.standby, s.peer = standby, peer
	if peer != nil && peer.Problem == "" {
		s.outage, s.brief, s.stuck, s.err, s.aside = now, 0, time.Time{}, "", ""
	}
}

// observe records the length of the backlog.
func (s *state) observe(now time.Time, waiting int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if waiting == 0 {
		s.stuck, s.aside = time.Time{}, ""
	} else if s.stuck.IsZero() {
		s.stuck = now
	}
}

// catchUp records that the other broker has taken all that the bridge had got before a time, and that nothing waits
// behind the messages in flight.
func (s *state) catchUp(until time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stuck = fleet.Later(s.stuck, until)
}

// describe completes b, which has the bridge's names, backlog and subscriptions.
func (s *state) describe(now time.Time, b *fleet.Bridge) {
	s.mu.Lock()
	defer s.mu.Unlock()
	b.Standby, b.Sent, b.Received = s.standby, s.sent.Load(), s.received.Load()
	if p := s.peer; p != nil {
		b.Node, b.Connected, b.Waiting, b.Error, b.Problem = p.Node, p.Connected, p.Waiting, p.Error, p.Problem
		b.ClientID, b.Version, b.Unreadable, b.Subscribed = p.ClientID, p.Version, p.Unreadable, p.Subscribed
		b.Waits, b.UnseenFields = p.Waits, p.UnseenFields
	} else {
		b.Unreadable, b.Connected = s.unreadable, !s.connected.IsZero()
		if b.Connected {
			b.Version, b.Waits = s.version.String(), s.waits
		} else {
			b.Error = s.err
		}
		b.Problem = s.problem(now, b.Waiting)
	}
	if b.Problem == "" && s.unequal != "" {
		b.Problem = "is missing or has other filters or `fields` at node " + s.unequal + ", which may have to run it: give all nodes the same `mqtt` and `deliver`"
	}
}

// problem returns why the bridge of this node fails the check, or "". The caller holds mu.
func (s *state) problem(now time.Time, waiting int) string {
	connected := !s.connected.IsZero()
	sound := connected && now.Sub(s.connected) >= soundAfter
	trusted := sound || connected && s.brief < flapping
	down := !trusted && now.Sub(s.outage) >= alarmAfter
	stuck := waiting > 0 && (!connected || s.waits == nil) && !s.stuck.IsZero() && now.Sub(s.stuck) >= alarmAfter
	switch {
	case down && s.brief < flapping:
		return "has had no connection for five minutes or more: " + cmp.Or(s.err, "the broker does not answer") + "; check that the broker runs, and the bridge's `url` and login"
	case waiting > 0 && s.aside != "":
		return s.aside + ": permit that there, or leave it out with `out`, `max_packet_size` or `retain`, and reload"
	case stuck && (sound || s.err == ""): // an error from before a sound connection explains nothing
		return "has not caught up for five minutes or more: the broker takes too few messages, so raise its quota"
	case stuck:
		return "has not caught up for five minutes or more: " + s.err
	case down:
		return "keeps losing its connection, perhaps because another client has its `client_id`: " + s.err
	case connected && s.lacks != "":
		return "misses messages, and tries again at a reload and within five minutes: " + s.lacks
	}
	return ""
}
