package retained

import (
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/nats/broker"
	"petiole/sync/live/traffic"
)

// missedScope has the topics whose last retained message the peer's subscribers are still owed. Its subjects
// are those of this end. If the topic's value has another hash, the peer is owed that value only if it lacks it.
const missedScope = "missed "

// Missed has the retained messages that a peer has missed while it was absent. The next [Sync] delivers them to
// the peer's subscribers.
type Missed struct{ topics *knownTopics }

// MissedTopic is one of those messages, on its way to another node.
type MissedTopic struct {
	Subject  []byte `json:"subject"` // not a string, because JSON would replace invalid UTF-8
	Crossing []byte `json:"crossing"`
}

// WasUnderway reports whether a connection has sent the message, so that it may have arrived.
func (t MissedTopic) WasUnderway() bool { return decodeCrossing(t.Crossing).underway }

// NewMissed returns a hub's empty list for one edge. Its keys begin with prefix. meta may be nil.
func NewMissed(meta traffic.Meta, bucket, prefix string) *Missed {
	return &Missed{newKnownTopics(meta, bucket, prefix)}
}

// Load reads the saved list. Call it before the other methods.
func (m *Missed) Load() error { return m.topics.load() }

// Save writes all changes.
func (m *Missed) Save() error { return m.topics.save(true) }

// Add adds a message. It replaces the topic's earlier one, and reports false if it does not fit.
func (m *Missed) Add(msg *broker.Msg) bool {
	value := &mqttsession.Message{Header: msg.Header, Data: msg.Data}
	return m.topics.miss(string(msg.Subject), crossing{hash: hashOf(value)})
}

// Adopt is Add for a message that another node has taken from its list.
func (m *Missed) Adopt(t MissedTopic) bool {
	return m.topics.miss(string(t.Subject), decodeCrossing(t.Crossing))
}

// Take empties the list, and returns its messages.
func (m *Missed) Take() (list []MissedTopic) {
	for subject, c := range m.topics.take(missedScope) {
		list = append(list, MissedTopic{[]byte(subject), c.encode()})
	}
	return list
}

// miss adds a message to missedScope. It reports false if it does not fit.
func (k *knownTopics) miss(subject string, c crossing) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	topics := k.topics(missedScope)
	_, again := topics[subject]
	if !again && len(topics) >= maxChanged {
		return false
	}
	topics[subject] = c
	k.touch(missedScope, subject, !again) // an outdated hash is only a doubt, so further ones need not wear the flash
	k.saveSoon()
	return true
}

// confirmMiss records that the peer lacks the value with that hash. It reports whether missedScope had the topic
// with another one.
func (k *knownTopics) confirmMiss(subject string, hash uint64) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	c, ok := k.scopes[missedScope][subject]
	if !ok || c.hash == hash {
		return false
	}
	c.hash = hash
	k.scopes[missedScope][subject] = c
	return true
}
