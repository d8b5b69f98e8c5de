package peering

import "petiole/internal/broker"

// detour is the state of an account whose messages from a gateway have run into a full route. Its
// messages then go through a queue, which waits for the route and pauses the account at the sender.
// So other accounts are not delayed. If the sender accepts no feedback, the reading goroutine waits
// instead.
type detour uint8

const (
	noDetour    detour = iota
	detourDue          // the account has hit a full route, so its next message starts the queue
	detourTaken        // messages use the queue until it is empty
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
