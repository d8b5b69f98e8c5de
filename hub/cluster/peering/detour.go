package peering

import "petiole/internal/nats/broker"

// detour is the state of an account whose messages arrive from a gateway and must go on over a
// route whose send queue is full. The account's messages then take a detour through a queue of
// their own, so that other accounts are not delayed. That queue waits for the route, and asks the
// sender to pause the account. If the sender does not support such requests, the goroutine that
// reads the connection waits instead.
type detour uint8

const (
	noDetour    detour = iota
	detourDue          // the account's messages have hit a full route, so its next message starts a queue
	detourTaken        // the account's messages go through their queue until it is empty
)

// beginDetours runs at the end of a batch. For each account whose messages hit a full route, it
// makes further messages go through a queue (see [detour]).
func (in *Inbox) beginDetours() {
	for _, r := range in.dec.touched {
		if r.HeldBack() && in.o.Feedback != nil {
			r.SkipBacklogs()
			r.detour = detourDue
		}
	}
}

// publish delivers a message to its subscribers: directly, or through a queue if the account's
// messages have hit a full route. It reports false if the message is dropped.
func (in *Inbox) publish(t Type, r *relay, m *broker.Forwarded) bool {
	id := queueKey{r.account, broker.WholeAccount}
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
