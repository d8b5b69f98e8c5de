package bridge

import (
	"cmp"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/fleet"
)

const (
	// alarmAfter is how long a bridge may lack a connection, or its backlog may stand still.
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
	outage     time.Time // when the last sound connection ended, or the bridge began
	connected  time.Time // zero without a connection
	brief      int       // the connections since the last sound one
	stuck      time.Time // since when the backlog has not moved, or zero
	err        string    // why the last attempt has ended
	refused    string    // what the present connection lacks
	unreadable []string  // see [fleet.Bridge]
	standby    bool
	peer       *fleet.Bridge // the view of the node that dials in place of this one, or nil
}

// subscribe records the filters of `out` that this server has refused.
func (s *state) subscribe(unreadable []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unreadable = unreadable
}

func (s *state) connect(now time.Time, refused string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.connected, s.refused = now, refused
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
		s.outage, s.brief, s.stuck, s.err = now, 0, time.Time{}, ""
	}
}

// observe records the length of the backlog.
func (s *state) observe(now time.Time, waiting int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if waiting == 0 {
		s.stuck = time.Time{}
	} else if s.stuck.IsZero() {
		s.stuck = now
	}
}

// move records that the other broker has acknowledged the oldest message.
func (s *state) move() { s.observe(time.Time{}, 0) }

// describe completes b, which has the bridge's names, backlog and subscriptions.
func (s *state) describe(now time.Time, b *fleet.Bridge) {
	s.mu.Lock()
	defer s.mu.Unlock()
	b.Standby, b.Sent, b.Received = s.standby, s.sent.Load(), s.received.Load()
	if p := s.peer; p != nil {
		b.Node, b.Connected, b.Waiting, b.Error, b.Problem = p.Node, p.Connected, p.Waiting, p.Error, p.Problem
		b.Unreadable, b.Subscribed = p.Unreadable, p.Subscribed
		return
	}
	b.Unreadable = s.unreadable
	b.Connected = !s.connected.IsZero()
	if !b.Connected {
		b.Error = s.err
	}
	trusted := b.Connected && (s.brief < flapping || now.Sub(s.connected) >= soundAfter)
	down := !trusted && now.Sub(s.outage) >= alarmAfter
	stuck := b.Waiting > 0 && !s.stuck.IsZero() && now.Sub(s.stuck) >= alarmAfter
	reason := cmp.Or(s.err, "the broker does not answer")
	switch {
	case down && s.brief < flapping:
		b.Problem = "has had no connection for five minutes or more: " + reason
	case stuck:
		b.Problem = "has not moved its backlog for five minutes or more: " + reason
	case down:
		b.Problem = "keeps losing its connection, perhaps because another client has its `client_id`: " + reason
	case b.Connected && s.refused != "":
		b.Problem = "lacks a subscription, and asks again at a reload and every five minutes: " + s.refused
	}
}
