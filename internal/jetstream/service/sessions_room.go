package service

import (
	"fmt"
	"time"

	"petiole/internal/jetstream/mqttsession"
)

const (
	// StuckAfter is how long a deliverer waits for a connected subscriber that takes nothing.
	StuckAfter = 10 * time.Second
	// goneAfter is how long it waits for a session after its disconnection, a start or a change of leader.
	goneAfter = time.Minute
	// batchShare is the fraction of a queue's limits that one batch may fill. Several deliverers may feed one session.
	batchShare = 16
)

// Room says what subscribers can take from a deliverer now.
type Room struct {
	Slow  string `json:"slow,omitempty"` // names the one to wait for
	Msgs  int    `json:"msgs"`           // the limits of a batch
	Bytes uint64 `json:"bytes"`
	// Heard says that a subscriber is connected.
	Heard bool `json:"heard,omitempty"`
	// Awaited says that a disconnected session subscribes, if the question has asked for that.
	Awaited bool `json:"awaited,omitempty"`
	// Away names a disconnected session that further batches would overflow.
	Away string `json:"away,omitempty"`
	// Listened says that a connected subscriber wants some subject of the question's patterns.
	Listened bool `json:"listened,omitempty"`
}

// Room judges the sessions that subscribe to the subjects. patterns may be nil.
func (q *Sessions) Room(subjects, patterns []string) Room {
	q.r.Lock()
	defer q.r.Unlock()
	cfg := q.r.Config()
	room := Room{Msgs: max(mqttsession.MaxQueued(cfg)/batchShare, 1), Bytes: max(uint64(cfg.MaxBytes)/batchShare, 1)}
	if q.env.Space.Full.Load() && q.r.Store.State().Msgs > 0 { // each new message would displace an old one
		room.Slow = "the queue of MQTT on a full disk"
	}
	room.Listened = patterns != nil && q.m.HasListener(patterns)
	for s, full := range q.m.Readers(subjects) {
		connected := q.conns[s.ClientID] != nil
		room.Heard = room.Heard || connected
		if full && !connected {
			room.Away = max(room.Away, fmt.Sprintf("the absent MQTT client %q", s.ClientID))
		}
		if q.deservesPause(s, full) && room.Slow == "" { // visit all, so that the times of stuck ones run together
			room.Slow = fmt.Sprintf("MQTT client %q", s.ClientID)
		}
	}
	return room
}

// Absent is [mqttsession.Machine.Absent].
func (q *Sessions) Absent(subjects []string) string {
	q.r.Lock()
	defer q.r.Unlock()
	return q.m.Absent(subjects)
}

// Interests is [mqttsession.Machine.Interests].
func (q *Sessions) Interests() []mqttsession.Interest {
	q.r.Lock()
	defer q.r.Unlock()
	return q.m.Interests()
}

// deservesPause reports whether a session is behind, and likely to catch up. The caller holds the lock.
func (q *Sessions) deservesPause(s *mqttsession.Session, full bool) bool {
	c := q.conns[s.ClientID]
	switch {
	case full && mqttsession.IsBridge(s.ClientID): // the other broker has no other way to them, however long it is away
		return true
	case c == nil:
		return full && (s.Connected || min(time.Since(q.began), time.Duration(q.now()-s.ClosedAt)) < goneAfter)
	case !full:
		return c.direct.bytes > directBehind && time.Since(c.direct.moved) < StuckAfter
	case c.taken != s.Taken():
		c.taken, c.takenAt = s.Taken(), time.Now()
	}
	return time.Since(c.takenAt) < StuckAfter
}
