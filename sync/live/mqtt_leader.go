package live

import (
	"sync"
	"time"

	"petiole/internal/broker"
	"petiole/sync/frame"
	"petiole/sync/live/traffic"
)

// A cluster's node passes an edge's live message on to the leader of the MQTT sessions, and gets no answer. So
// it reports a doubt if that leader is missing or changes while acknowledged messages arrive. The sessions'
// subscriptions end with their leader, and the edge must not learn that: it would neither send nor count.

// leaderTick is the pause between two looks at the leader.
const leaderTick = 100 * time.Millisecond

// SessionLeader returns the node that leads an account's MQTT sessions, or "" while none does. exists is false
// if the account has never had a session. It must not block.
type SessionLeader func(account string) (node string, exists bool)

// leaderWatches has the time of the latest acknowledged message for each account whose leader is watched.
type leaderWatches struct {
	mu   sync.Mutex
	last map[string]time.Time
}

// sessionLeader returns nil unless this end is a cluster's node that serves MQTT.
func (l *Link) sessionLeader() SessionLeader {
	if l.hub == nil || l.mqtt.retained == nil {
		return nil
	}
	return l.hub.o.SessionLeader
}

// noteForSessions is called before a live message is published.
func (l *Link) noteForSessions(f *frame.Message) {
	if l.sessionLeader() == nil || !traffic.ArrivesPromised(f) {
		return
	}
	l.mu.Lock()
	a := l.announcers[f.Channel]
	wanted := a != nil && a.standby.count+a.standby.long+a.members.count > 0
	l.mu.Unlock()
	if wanted {
		l.hub.watchLeader(l.account.Name())
	}
}

// watchLeader reports a doubt unless the account's sessions keep a leader for landAfter.
func (h *Hub) watchLeader(account string) {
	w := &h.leaders
	w.mu.Lock()
	defer w.mu.Unlock()
	if _, watched := w.last[account]; watched {
		w.last[account] = time.Now()
		return
	}
	leader, exists := h.o.SessionLeader(account)
	if !exists {
		return
	}
	if w.last == nil {
		w.last = map[string]time.Time{}
	}
	w.last[account] = time.Now()
	var look func()
	var reported time.Time
	look = func() {
		now, _ := h.o.SessionLeader(account)
		if (now == "" || now != leader) && time.Since(reported) >= landAfter && !h.stopped.Load() {
			reported = time.Now()
			h.flights.report()
		}
		leader = now
		w.mu.Lock()
		defer w.mu.Unlock()
		if time.Since(w.last[account]) < landAfter && !h.stopped.Load() {
			time.AfterFunc(leaderTick, look)
		} else {
			delete(w.last, account)
		}
	}
	time.AfterFunc(leaderTick, look)
}

// outlastLeader wraps the watcher of an entry's subscriptions. It passes the end of a session's subscription on
// only when the sessions have had the same leader for a tick, and so a new leader has subscribed. If they
// have no leader now, their subscriptions are unknown, so one to the whole filter stands in until then.
func (l *Link) outlastLeader(filter string, watcher func(in broker.Interest, present bool)) func(broker.Interest, bool) {
	locate := l.sessionLeader()
	if locate == nil {
		return watcher
	}
	var mu sync.Mutex
	var ended []broker.Interest
	var look func(before string)
	look = func(before string) {
		now, exists := locate(l.account.Name())
		if exists && (now == "" || now != before) && l.s.Context().Err() == nil {
			time.AfterFunc(leaderTick, func() { look(now) })
			return
		}
		mu.Lock()
		due := ended
		ended = nil
		mu.Unlock()
		for _, in := range due {
			watcher(in, false)
		}
	}
	if now, exists := locate(l.account.Name()); exists && now == "" && l.s.Has(frame.FeatureStandby) {
		ended = []broker.Interest{{Subject: filter, Standby: true}}
		watcher(ended[0], true)
		time.AfterFunc(0, func() { look("") })
	}
	return func(in broker.Interest, present bool) {
		if present || !in.Standby {
			watcher(in, present)
			return
		}
		mu.Lock()
		defer mu.Unlock()
		if ended = append(ended, in); len(ended) == 1 {
			time.AfterFunc(0, func() { look("") })
		}
	}
}
