package retained

import (
	"maps"
	"sync"
	"time"

	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/nats/broker"
)

// unknownHash stands in missedScope for a message that may have arrived. No value has this hash.
const unknownHash = 2

// Underway follows the acknowledged retained messages of one connection, and adds those that it loses to [Missed].
// The ends would also compare their values without it, but no stream gets such a copy, and no subscriber a repeat.
type Underway struct {
	missed *knownTopics

	mu     sync.Mutex
	sent   map[string]sentValue // each subject's last one, for at least VerifyAfter
	pruned time.Time
}

type sentValue struct {
	channel, number, hash uint64
	at                    time.Time
}

// Track returns the Underway of a new connection.
func (m *Missed) Track() *Underway { return &Underway{missed: m.topics} }

func hashOfLive(m *broker.LeafMsg) uint64 {
	return hashOf(&mqttsession.Message{Header: m.Header, Data: m.Data})
}

// Dropped is [Missed.Add] for a message that has not left.
func (u *Underway) Dropped(m *broker.LeafMsg) bool {
	return u.missed.miss(string(m.Subject), crossing{hash: hashOfLive(m)})
}

// Sent records a message that has left. number counts all messages of the channel, from 1.
func (u *Underway) Sent(m *broker.LeafMsg, channel, number uint64) {
	subject, v := string(m.Subject), sentValue{channel, number, hashOfLive(m), time.Now()}
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.sent == nil {
		u.sent = map[string]sentValue{}
	}
	if v.at.Sub(u.pruned) >= VerifyAfter {
		u.pruned = v.at
		maps.DeleteFunc(u.sent, func(_ string, old sentValue) bool { return v.at.Sub(old.at) >= VerifyAfter })
	}
	if _, ok := u.sent[subject]; ok || len(u.sent) < maxChanged {
		u.sent[subject] = v
	}
}

// Land forgets the sent messages, because they have all arrived.
func (u *Underway) Land() { u.take() }

// Settle owes the peer what it has not got. arrived is its count of messages, by channel.
func (u *Underway) Settle(arrived map[uint64]uint64) {
	for subject, v := range u.take() {
		if v.number > arrived[v.channel] {
			u.owe(subject, v.hash)
		}
	}
}

// Doubt is Settle for a peer that has forgotten the connection, which ended at the given time.
func (u *Underway) Doubt(ended time.Time) {
	for subject, v := range u.take() {
		if ended.Sub(v.at) < VerifyAfter {
			u.owe(subject, unknownHash)
		}
	}
}

func (u *Underway) take() (sent map[string]sentValue) {
	u.mu.Lock()
	defer u.mu.Unlock()
	sent, u.sent = u.sent, nil
	return sent
}

// owe adds a message, unless the peer has missed a later one.
func (u *Underway) owe(subject string, hash uint64) {
	if _, later := u.missed.get(missedScope, subject); !later {
		u.missed.miss(subject, crossing{hash: hash, underway: true})
	}
}
