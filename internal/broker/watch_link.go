package broker

import (
	"fmt"
	"strings"

	"petiole/internal/guard"
	"petiole/internal/subject"
)

// This file tells the link who waits for a consumer's deliveries, and whose deliveries they are.

// Listener returns the subject of the most specific subscription that matches subj, for
// [Account.WatchListeners]. It returns "" if there is none, or if a receiver of another kind matches too.
func (a *Account) Listener(subj string) (pattern string) {
	var r subject.Result[destination]
	if _, _, response := a.resolveResponse(subj); response || isLinkReply(bytesOf(subj)) {
		return ""
	}
	if a.index.Match(subj, &r); len(r.Queues) > 0 {
		return ""
	}
	for _, d := range r.Plain {
		in, ok := interestOf(d)
		if !ok || in.indirect {
			return ""
		}
		if pattern == "" || subject.Precision(in.Subject) > subject.Precision(pattern) {
			pattern = in.Subject
		}
	}
	return pattern
}

// PushConsumer identifies a push consumer by what the request to create it names.
type PushConsumer struct {
	Stream, Name string
	Filter       string // empty unless the consumer has exactly one
	Durable      bool
	// Origin is the value of [OriginKey]. If it is set, ParsePushConsumer returns no other field.
	Origin string
}

// OriginKey is the key in a push consumer's metadata that a link sets. Its value is "_PR_.ID." for the
// end that has created the consumer, followed by the request's subject without "$JS.API.".
const OriginKey = "_nats.link"

// ShowPushConsumer tells all nodes which consumer delivers to the subject to, if that may lead over a link.
// The link's node can then check the peer's rights. The consumer is the queue group of a handler below
// [ListenerWatchPrefix]. Call it before [Account.WatchListeners].
func (a *Account) ShowPushConsumer(to string, c PushConsumer) (cancel func()) {
	linked := strings.HasPrefix(c.Origin, LinkReplyPrefix) && subject.Valid(c.Origin)
	if linked || isLinkReply(bytesOf(to)) || !guard.Internal(to) {
		group := c.Origin
		if !linked {
			group = fmt.Sprintf("%t.%s.%s.%s", c.Durable, c.Stream, c.Name, c.Filter)
		}
		if marker, err := a.HandleQueue(ListenerWatchPrefix+to, strings.TrimSuffix(group, "."), (*Msg).Decline); err == nil { // an invalid subject has no subscribers
			return marker.Close
		}
	}
	return func() {}
}

// ParsePushConsumer returns the consumer that [Account.ShowPushConsumer] has made the queue group for.
func ParsePushConsumer(group string) (c PushConsumer, ok bool) {
	if strings.HasPrefix(group, LinkReplyPrefix) {
		return PushConsumer{Origin: group}, true
	}
	parts := append(strings.SplitN(group, ".", 4), "")
	if len(parts) < 4 {
		return c, false
	}
	return PushConsumer{Stream: parts[1], Name: parts[2], Filter: parts[3], Durable: parts[0] == "true"}, true
}
