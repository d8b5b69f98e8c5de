package peering

import "petiole/internal/broker"

// detour is the state of an account whose messages from a gateway have met a full route. They then
// go through a queue, which waits for the route and pauses the account at the sender. So other
// accounts do not wait. Without feedback, the reading goroutine waits instead.
type detour uint8

const (
	noDetour    detour = iota
	detourDue          // the next message starts the queue
	detourTaken        // until the queue ends
)

// beginDetours is for the end of a batch.
func (in *Inbox) beginDetours() {
	for _, r := range in.dec.touched {
		if r.HeldBack() && in.o.Feedback != nil {
			r.SkipBacklogs()
			r.detour = detourDue
		}
	}
}

// publish gives a message to its subscribers, at once or by a detour. It reports false if the message
// is dropped.
func (in *Inbox) publish(t Type, r *relay, m *broker.Forwarded) bool {
	id := streamID{r.account, broker.WholeAccount}
	if r.detour == detourTaken && !in.queues.has(id) {
		r.detour = noDetour
	}
	if r.detour == noDetour {
		in.o.Deliver(t, r.Publisher, m)
		return true
	}
	r.detour = detourTaken
	return in.add(entry{stream: id, typ: t, size: len(m.Data)}, func(dst []byte) []byte { return appendForwarded(dst, m) })
}
