package leafnode

import (
	"encoding/base64"
	"slices"
	"strings"

	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
)

// The protocol has no fields for [broker.Interest.Standby] and [broker.Interest.Access]. For a peer that has set
// Origins they go into the name of the queue group: markedGroup, "s" or "c" (connected), the access in base64,
// "/", and the real name, which may be empty.
const markedGroup = notRequest + "/"

// exportedGroup, followed by the name of a stream, marks a message that this stream of the hub also gets
// through an export. An edge sends it only to its own hub.
const exportedGroup = markedGroup + "x/"

// escapedGroup precedes the name of a message's queue group if a client has chosen one that looks like a mark.
const escapedGroup = markedGroup + "c/"

func looksMarked(group string) bool { return strings.HasPrefix(group, markedGroup) }

// withExports returns the queue groups of m as the peer reads them, and a mark for each export that has it.
func (c *conn) withExports(m *broker.LeafMsg) []string {
	groups, targets := slices.Clip(m.Groups), c.s.options().ExportTargets
	if c.origins && slices.ContainsFunc(groups, looksMarked) {
		groups = slices.Clone(groups)
		for i, group := range groups {
			if looksMarked(group) {
				groups[i] = escapedGroup + group
			}
		}
	}
	if m.Exported && c.toHub.Load() && targets != nil && len(m.To) == 0 {
		for _, stream := range targets(c.about.Account, m.Subject) {
			groups = append(groups, exportedGroup+stream)
		}
	}
	return groups
}

// streamTakes reports whether the named stream is the one that would store the peer's message on subj.
func (c *conn) streamTakes(stream string, subj []byte) bool {
	takes := c.s.options().StreamTakes
	return takes != nil && takes(c.about.Account, stream, c.account.Mapped(string(subj)))
}

func unmarked(in broker.Interest) broker.Interest {
	return broker.Interest{Subject: in.Subject, Queue: in.Queue}
}

// forPeer returns as much of an interest as the peer is told.
func (c *conn) forPeer(in broker.Interest) broker.Interest {
	if !c.origins || isShortAck(in.Subject) { // see setTwin
		return unmarked(in)
	}
	return in
}

// groupOnWire returns the queue group that LS+ and LS- name, or "".
func (c *conn) groupOnWire(in broker.Interest) string {
	if !c.origins || in == unmarked(in) && !looksMarked(in.Queue) {
		return in.Queue
	}
	kind := "c"
	if in.Standby {
		kind = "s"
	}
	return markedGroup + kind + base64.RawURLEncoding.EncodeToString([]byte(in.Access)) + "/" + in.Queue
}

// interestHere undoes groupOnWire. An access that it cannot read permits everything.
func (c *conn) interestHere(subj, group string) broker.Interest {
	rest, marked := strings.CutPrefix(group, markedGroup)
	marks, queue, _ := strings.Cut(rest, "/")
	if !c.origins || !marked || marks == "" {
		return broker.Interest{Subject: subj, Queue: group}
	}
	in := broker.Interest{Subject: subj, Queue: strings.Clone(queue), Standby: marks[0] == 's'}
	if key, err := base64.RawURLEncoding.DecodeString(marks[1:]); err == nil && guard.ParseAccess(string(key)) != nil {
		in.Access = string(key)
	}
	return in
}

// maxVariants is the number of variants that a peer may have beyond its limit for subscriptions.
const maxVariants = 16 << 10

// variants counts the peer's subscriptions that differ from another one only in their marks. They do not count
// towards its limit: a session that is connected has two.
type variants struct {
	marked map[broker.Interest]int // by the unmarked interest
	extra  int
}

// hasVariant reports whether the peer has a subscription to the same subject and queue group.
func (s *inbound) hasVariant(in broker.Interest) bool {
	return s.subs[unmarked(in)] != nil || s.variants.marked[unmarked(in)] > 0
}

// exceeds reports whether a subscription would exceed the configured limit.
func (s *inbound) exceeds(in broker.Interest) bool {
	switch {
	case s.maxSubs == 0, s.subs[in] != nil:
		return false
	case s.hasVariant(in):
		return s.variants.extra >= s.maxSubs+maxVariants
	}
	return len(s.subs)-s.variants.extra >= s.maxSubs
}

// countVariant is called before a subscription is added to s.subs, and after one is removed.
func (s *inbound) countVariant(in broker.Interest, delta int) {
	v, plain := &s.variants, unmarked(in)
	if delta > 0 && s.hasVariant(in) {
		v.extra++
	}
	if in != plain {
		if v.marked == nil {
			v.marked = map[broker.Interest]int{}
		}
		v.marked[plain] += delta
		if v.marked[plain] == 0 {
			delete(v.marked, plain)
		}
	}
	if delta < 0 && s.hasVariant(in) {
		v.extra--
	}
}
