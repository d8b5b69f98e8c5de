package live

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/plan"
)

// State says whether live messages cross a link.
type State string

// The states of a link.
const (
	StateOff     State = "off"     // nothing is configured
	StateDown    State = "down"    // there is no connection
	StateUpgrade State = "upgrade" // the other end is too old
	StateWaiting State = "waiting" // the hub has not agreed yet
	StateAway    State = "away"    // the other end does not answer, and requests get "no responders"
	StateUp      State = "up"
)

// Status describes the live subjects of one edge, at either end. The peer's texts in it are printable.
type Status struct {
	State    State         `json:"state"`
	Reason   string        `json:"reason,omitempty"` // cause and remedy, for StateUpgrade and StateWaiting
	Counters               // all messages, including answers
	Other    Counters      `json:"other"` // the messages that belong to no configured live subject, such as replies
	Entries  []EntryStatus `json:"entries,omitempty"`

	// Domain is the name under which the hub's clients reach the edge's JetStream. DomainRefused
	// says why the edge has no such name although its setting `manage` is on.
	Domain        string `json:"domain,omitempty"`
	DomainRefused string `json:"domain_refused,omitempty"`
}

// EntryStatus describes one configured live subject.
type EntryStatus struct {
	plan.Live
	Refused  string `json:"refused,omitempty"` // why this live subject carries no messages; empty if it works
	Interest int    `json:"interest"`          // number of subscriptions (subjects and queue groups) that the receiving end has announced
	Backlog  int    `json:"backlog"`           // messages queued for sending at this end
	Counters
}

// Counters count messages at one end: at an edge since the link was started, and at a hub since the
// edge has connected.
type Counters struct {
	Sent     uint64 `json:"sent"`
	Received uint64 `json:"received"`
	// NoReceiver counts the received messages that found no subscriber.
	NoReceiver uint64 `json:"no_receiver,omitempty"`
	// Dropped counts messages that could not be sent, and those that arrived and failed a check.
	Dropped    uint64    `json:"dropped"`
	LastDrop   time.Time `json:"last_drop,omitzero"`
	DropReason string    `json:"drop_reason,omitempty"` // for the last drop
}

// tally holds [Counters] that are safe for concurrent use. Each count is also added to the parent
// tally, and to that one's parents.
type tally struct {
	parent                     *tally
	sent, received, noReceiver atomic.Uint64

	mu       sync.Mutex
	dropped  uint64
	lastDrop time.Time
	reason   string
}

func (t *tally) send() {
	for ; t != nil; t = t.parent {
		t.sent.Add(1)
	}
}

func (t *tally) receive(delivered bool) {
	for ; t != nil; t = t.parent {
		if t.received.Add(1); !delivered {
			t.noReceiver.Add(1)
		}
	}
}

func (t *tally) drop(reason string, now time.Time) {
	for ; t != nil; t = t.parent {
		t.mu.Lock()
		t.dropped, t.lastDrop, t.reason = t.dropped+1, now, reason
		t.mu.Unlock()
	}
}

func (t *tally) counters() Counters {
	t.mu.Lock()
	defer t.mu.Unlock()
	return Counters{
		Sent: t.sent.Load(), Received: t.received.Load(), NoReceiver: t.noReceiver.Load(),
		Dropped: t.dropped, LastDrop: t.lastDrop, DropReason: t.reason,
	}
}

const tooManyGroups = "its subscribers have more than 256 queue groups, or one with a name of hundreds of bytes; split the entry, or use fewer groups"

// status returns the state of the link and of its configured live subjects.
func (l *Link) status() Status {
	l.work.Lock()
	defer l.work.Unlock()
	st := Status{State: StateUp, Domain: l.verdict().Name, DomainRefused: l.verdict().Refused}
	switch {
	case !l.started:
		st.State = StateOff
	case l.leaf.Load() == nil:
		st.State, st.Reason = StateWaiting, l.waiting
	case l.Away():
		st.State = StateAway
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	backlog := map[uint64]int{}
	for _, ln := range l.lanes {
		if ln != nil {
			ln.expire(time.Now())
			for i := range ln.items {
				backlog[ln.items[i].route.Channel]++
			}
		}
	}
	st.Counters, st.Other = l.tally.parent.counters(), l.tally.counters()
	for _, id := range slices.Sorted(maps.Keys(l.entries)) {
		e := l.entries[id]
		es := EntryStatus{Live: e.Live, Refused: cmp.Or(e.broken, e.refused), Interest: len(e.peer), Backlog: backlog[id], Counters: e.tally.counters()}
		if a := l.announcers[id]; a != nil {
			es.Interest = len(a.sent)
			if a.overflows() {
				es.Refused = tooManyGroups
			}
		} else if e.peerOverflows {
			es.Refused = tooManyGroups
		}
		st.Entries = append(st.Entries, es)
	}
	return st
}
