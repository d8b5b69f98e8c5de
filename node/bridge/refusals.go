package bridge

import "cmp"

// strikes is how often a message or a filter must end a connection by itself to count as refused. As many refused
// messages speak for their topic.
const strikes = 2

// message is what identifies a message across connections, and what a broker may dislike about it.
type message struct {
	id    uint16 // the packet identifier in the session here
	topic string
	size  int
}

// refusals has what the other broker does not take. MQTT 3.1.1 refuses only by a close or by silence, and does not say
// which message is at fault, or whether the rate is. The zero value is not ready; see newRefusals.
type refusals struct {
	suspects int             // so many messages go alone, so that the next close shows its cause
	messages map[uint16]int  // strikes
	former   map[uint16]bool // the messages that were ever convicted
	topics   map[string]topicStrikes
	filters  map[string]int // strikes
}

// topicStrikes counts the messages of a topic that have ended connections. It spares the bridge two closes for each
// further one.
type topicStrikes struct {
	count int
	size  int // of the smallest
}

func newRefusals() *refusals {
	return &refusals{
		messages: map[uint16]int{},
		former:   map[uint16]bool{},
		topics:   map[string]topicStrikes{},
		filters:  map[string]int{},
	}
}

// has reports whether a message is not worth trying before the next pardon.
func (r *refusals) has(m message) bool {
	t := r.topics[m.topic]
	return r.messages[m.id] >= strikes || t.count >= strikes && m.size >= t.size
}

// isolates reports whether a message must be the only one in flight.
func (r *refusals) isolates(m message) bool { return r.suspects > 0 || r.messages[m.id] > 0 }

// suspect records that a connection has ended with so many messages in flight.
func (r *refusals) suspect(flights int) { r.suspects = max(r.suspects, flights) }

// strike records that a connection has ended while m was isolated.
func (r *refusals) strike(m message) {
	r.messages[m.id]++
	if r.messages[m.id] < strikes {
		return
	}
	r.suspects = max(r.suspects-1, 0)
	if !r.former[m.id] { // or the same two messages would bar their topic after each pardon
		t := r.topics[m.topic]
		r.topics[m.topic] = topicStrikes{t.count + 1, min(cmp.Or(t.size, m.size), m.size)}
	}
	r.convict(m)
}

// convict records that the bridge has found out that m is refused.
func (r *refusals) convict(m message) {
	r.refuse(m)
	r.former[m.id] = true
}

// refuse records that the broker has named m as refused.
func (r *refusals) refuse(m message) { r.messages[m.id] = strikes }

// accept records that the broker has taken m.
func (r *refusals) accept(m message) {
	r.forget(m.id)
	r.suspects = max(r.suspects-1, 0)
	if t, known := r.topics[m.topic]; known && m.size >= t.size {
		delete(r.topics, m.topic)
	}
}

// forget clears an identifier for a new message.
func (r *refusals) forget(id uint16) {
	delete(r.messages, id)
	delete(r.former, id)
}

// pardon gives everything another try. A convicted message gets only one.
func (r *refusals) pardon() {
	clear(r.messages)
	clear(r.topics)
	clear(r.filters)
	for id := range r.former {
		r.messages[id] = strikes - 1
	}
}
