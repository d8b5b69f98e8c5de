package broker

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/guard"
)

// This file tells the link who waits for a consumer's deliveries, and whose deliveries they are.

// Listener returns the subject of the most specific subscription that matches subj, for
// [Account.WatchListeners]. It returns "" if there is none, or if a receiver of another kind matches too.
func (a *Account) Listener(subj string) (pattern string) {
	var r subject.Result[destination]
	if _, _, response := a.resolveResponse(subj); response || isLinkReply(bytesOf(subj)) {
		return ""
	}
	a.index.Match(subj, &r)
	if len(r.Queues) > 0 {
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

// MarkerOf returns the subject of the markers for a deliver subject, or for a pattern of those. A marker
// is a handler that gets no messages. All nodes see its subscription, so the link's node learns of
// consumers on any node.
func MarkerOf(to string) string {
	if isLinkReply(bytesOf(to)) {
		return guard.MarkerPrefix + to
	}
	return guard.MarkerPrefix + "TO." + to // without that token, "API.x" would name a domain's API
}

// pauseMarker returns the marker for the reply subjects that have the same "_PR_.ID." as subj.
func pauseMarker(subj string) string { return guard.MarkerPrefix + "PAUSED." + subject.Token(subj, 1) }

// PauseLinkReplies makes the subjects below "_PR_.ID." [Publisher.Congested] on all nodes, until resume is
// called. Otherwise a consumer on another node pauses only after it has sent many bytes.
func (a *Account) PauseLinkReplies(prefix string) (resume func()) {
	return a.mark(pauseMarker(prefix), "")
}

// A marker for a paused receiver is pausedPrefix and the deliver subject, in one of two queue groups.
const (
	pausedPrefix = guard.MarkerPrefix + "PAUSED.TO."
	pausedSole   = "sole"
	pausedMember = "member"
)

// PauseReceiver is [Account.PauseLinkReplies] for one receiver of a deliver subject. If sole is true, the subject
// is congested in all clusters. Otherwise it is so in this cluster once all its receivers are paused: another
// cluster does not learn the size of a queue group.
func (a *Account) PauseReceiver(to string, sole bool) (resume func()) {
	if sole {
		return a.mark(pausedPrefix+to, pausedSole)
	}
	return a.mark(pausedPrefix+to, pausedMember)
}

// mark makes a marker.
func (a *Account) mark(subj, group string) (cancel func()) {
	marker, err := a.HandleQueue(subj, group, (*Msg).Decline)
	if err != nil { // an invalid subject has neither consumers nor subscribers
		return func() {}
	}
	return marker.Close
}

func (a *Account) isPaused(to string) bool {
	switch {
	case !a.Clustered():
		return false
	case isLinkReply(bytesOf(to)):
		return a.Listens(pauseMarker(to), "")
	}
	marker := pausedPrefix + to
	members := a.index.Exact(marker, pausedMember)
	return a.exact(marker, pausedSole) > 0 || members > 0 && members >= a.Receivers(to)
}

// Receivers counts the most specific subscriptions to a subject, with each member of a queue group. The plain
// subscriptions of another server may count as one.
func (a *Account) Receivers(subj string) (n int) {
	var r subject.Result[destination]
	a.index.Match(subj, &r)
	all := slices.Clone(r.Plain)
	for i := range r.Queues {
		all = append(all, r.Queues[i].Members...)
	}
	best := precision(all)
	for i, d := range all {
		if precision(all[i:i+1]) == best {
			n += weightOf(d)
		}
	}
	return n
}

// PushConsumer identifies a push consumer by what the request to create it names.
type PushConsumer struct {
	To           string // the deliver subject
	Stream, Name string
	Created      int64  // in Unix nanoseconds
	Filter       string // empty unless the consumer has exactly one
	Durable      bool
	// Origin is the value of [OriginKey]. If it is set, a marker shows neither Filter nor Durable.
	Origin string
}

// OriginKey is the key in a push consumer's metadata that a link sets. Its value is "_PR_.ID." for the
// end that has created the consumer, followed by the request's subject without "$JS.API.".
const OriginKey = "_nats.link"

// ShowPushConsumer makes a marker for a consumer that a link has created, or whose deliveries may cross
// one. The link's node can then check the peer's rights. The marker's queue group describes the consumer.
// Call it before [Account.WatchListeners].
func (a *Account) ShowPushConsumer(c PushConsumer) (cancel func()) {
	if c.Origin == "" && !isLinkReply(bytesOf(c.To)) && isNeverLive(c.To) {
		return func() {}
	}
	kind, rest := strconv.FormatBool(c.Durable), c.Filter
	if strings.HasPrefix(c.Origin, LinkReplyPrefix) && subject.Valid(c.Origin) {
		kind, rest = "link", c.Origin
	}
	group := strings.TrimSuffix(fmt.Sprintf("%s.%d.%s.%s.%s", kind, c.Created, c.Stream, c.Name, rest), ".")
	return a.mark(MarkerOf(c.To), group)
}

func isNeverLive(subj string) bool {
	return slices.ContainsFunc(guard.NeverLive, func(p string) bool { return strings.HasPrefix(subj, p) })
}

// ParsePushConsumer returns the consumer that [Account.ShowPushConsumer] has made the marker for.
func ParsePushConsumer(marker Interest) (c PushConsumer, ok bool) {
	to, marked := strings.CutPrefix(marker.Subject, guard.MarkerPrefix)
	parts := append(strings.SplitN(marker.Queue, ".", 5), "")
	if !marked || len(parts) < 5 || subject.HasWildcard(to) {
		return c, false
	}
	created, err := strconv.ParseInt(parts[1], 10, 64)
	c = PushConsumer{To: strings.TrimPrefix(to, "TO."), Stream: parts[2], Name: parts[3], Created: created}
	if parts[0] == "link" {
		c.Origin = parts[4]
	} else {
		c.Filter, c.Durable = parts[4], parts[0] == "true"
	}
	return c, err == nil
}

// PushConsumers returns the consumers of all nodes that have a marker for a subject of the pattern.
func (a *Account) PushConsumers(pattern string) (list []PushConsumer) {
	a.index.Overlapping(MarkerOf(pattern), func(markers []destination) {
		for _, d := range markers {
			if in, ok := interestOf(d); ok && !in.indirect {
				if c, ok := ParsePushConsumer(in.Interest); ok {
					list = append(list, c)
				}
			}
		}
	})
	return list
}

// InOtherCluster reports whether the marker of a consumer has come over a gateway.
func (a *Account) InOtherCluster(c PushConsumer) (found bool) {
	a.index.Overlapping(MarkerOf(c.To), func(markers []destination) {
		for _, d := range markers {
			if s, ok := d.(*PeerSubscription); ok && s.gateway != nil {
				marked, _ := ParsePushConsumer(Interest{Subject: s.subject, Queue: s.group})
				found = found || marked == c
			}
		}
	})
	return found
}
