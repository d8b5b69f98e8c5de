package live

import (
	"slices"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
	"petiole/sync/frame"
	"petiole/sync/live/domain"
	"petiole/sync/live/lanes"
	"petiole/sync/live/traffic"
	"petiole/sync/live/writes"
	"petiole/sync/transport"
)

// route decides whether and how a message published at this end is sent to the peer. It fills r, which
// must be zero, and has no other effect.
func (l *Link) route(m *broker.LeafMsg, r *traffic.Route) {
	l.routeBySubject(m, r)
	if r.Tally == nil {
		r.Tally = l.tally
	}
	switch {
	case r.Refused != "":
	case l.s.Context().Err() != nil && l.held.Load() == nil:
		r.Refused = traffic.RefusedClosed
	case l.claims.isForNamesake(m, r):
		r.Refused = traffic.RefusedForeign
	case len(m.Reply) > 0 && !traffic.Answerable(l.Leaf(), m.Reply):
		r.Refused = traffic.RefusedReply
	}
}

func (l *Link) routeBySubject(m *broker.LeafMsg, r *traffic.Route) {
	to := m.Target()
	if guard.Internal(to) {
		if traffic.HasPrefix(to, guard.LinkPrefix) && l.claims.superseded.Load() { // the newer connection has the same reply subjects
			r.Refused = traffic.RefusedAway
			return
		}
		if reserved, ok := l.js.RouteReserved(m); ok {
			*r = reserved
			return
		}
	}
	for _, e := range l.table().outbound {
		if !traffic.HasPrefix(to, e.LocalPrefix) || !e.Pattern.Matches(to[len(e.LocalPrefix):]) {
			continue
		}
		delivery, revoked := e.consumers.Lookup(to)
		r.Channel, r.Strip, r.Urgency, r.Tally, r.Entry = e.Channel, len(e.LocalPrefix), e.UrgencyFor(to, delivery), e.Tally, &e.Entry
		r.Delivery = delivery
		if l.Away() && (len(m.To) == 0 || !e.consumers.Bridges(to)) {
			r.Refused = traffic.RefusedAway
		} else if revoked && len(m.To) > 0 {
			r.Refused = domain.RefusedRevoked
		} else if l.id != nil && !e.MayReceive(l.id.Rights(), to, m.Groups) {
			r.Refused = traffic.RefusedReceive
		} else if l.id == nil && !m.Request && l.withholds(e, m) {
			r.Refused = traffic.RefusedDenied
		} else if c := l.copies(); c != nil && (c.Published(to) || len(m.To) > 0 && c.Stored(m.Subject)) && l.Settings().Limits(e.Live) {
			r.Refused = traffic.RefusedCopy
		}
		return
	}
	r.Refused = traffic.RefusedNoEntry
}

// withholds reports whether an edge's `link { deny }` keeps a delivered or republished message from the entry.
func (l *Link) withholds(e *entry, m *broker.LeafMsg) bool {
	republished, _ := wire.HeaderValue(m.Header, "Nats-Subject")
	return l.Settings().Withholds(e.Live, m.Subject, republished)
}

// copies returns nil at a hub, and at an edge that renames no denied subject.
func (l *Link) copies() *plan.Copies {
	if l.edge == nil {
		return nil
	}
	return l.edge.o.Copies.Load()
}

// leadsToDenied reports whether `link { deny }` keeps a message of the entry from an edge, whose server would
// pass it on to a denied subject.
func (l *Link) leadsToDenied(e *entry, subj []byte) bool {
	c := l.copies()
	return c != nil && c.LeadsToDenied(subj) && l.Settings().Limits(e.Live)
}

// Why returns the reason why a message published here on subj would not be sent to the peer, apart
// from a lack of subscribers. It returns "" if there is none.
func (l *Link) Why(subj string) string {
	if l.Leaf() == nil {
		return traffic.RefusedNoEntry
	}
	return l.routeOf(subj).Refused
}

// routeOf returns the route of a client's message on subj.
func (l *Link) routeOf(subj string) (r traffic.Route) {
	l.route(&broker.LeafMsg{Subject: []byte(subj), Request: true}, &r)
	return r
}

// noOthers stands among a message's queue groups for [broker.LeafMsg.GroupsOnly]. No group has this name.
const noOthers = ""

// codec converts between the broker's messages and frames. Each lane has its own.
type codec struct {
	l                             *Link
	tags                          traffic.Tagger
	js                            domain.Codec
	subject, shown, reply, stored []byte // buffers for the current message
	badHeader                     string // why no stream may obey the headers of the message that was decoded last, or ""

	table *table
	last  *entry // the entry of table that the previous message has named; may be nil

	denies func(subj []byte) bool // at an edge, whether `link { deny }` keeps a subject from that entry
}

func (l *Link) newCodec() *codec {
	c := &codec{l: l, tags: *traffic.NewTagger(l.key)}
	c.js = l.js.NewCodec(&c.tags)
	if l.id == nil {
		c.denies = func(subj []byte) bool {
			return l.Settings().Withholds(c.last.Live, subj) || l.leadsToDenied(c.last, subj)
		}
	}
	return c
}

// encode fills f with the wire form of the queued message. f is valid until the next call.
func (c *codec) encode(q *lanes.Item, f *frame.Message) {
	m := q.Msg
	*f = frame.Message{
		Channel: q.Route.Channel, Subject: m.Target()[q.Route.Strip:], Groups: m.Groups,
		Header: m.Header, Data: m.Data, Request: m.Request, Exported: m.Exported,
	}
	if len(m.To) > 0 {
		f.Shown = m.Subject
	}
	if id := c.l.id; m.GroupsOnly || len(m.Groups) > 0 && id != nil && q.Route.Entry != nil && !q.Route.Entry.MayReceive(id.Rights(), m.Target(), nil) {
		f.Groups = append(slices.Clip(f.Groups), noOthers)
	}
	if len(m.Reply) > 0 {
		c.reply = append(append(c.tags.Append(c.reply[:0], domain.ReplyUrgency(&q.Route, f), m.Reply), '.'), m.Reply...)
		f.Reply = c.reply
	}
	c.js.Encode(&q.Route, f, m.Reply)
}

// decode checks a message from the peer and fills m, which is valid until the next call. It returns
// the counters in which to record the message, and the reason to drop it, or "".
func (c *codec) decode(f *frame.Message, m *broker.LeafMsg) (t *traffic.CounterTree, refused string) {
	l := c.l
	*m = broker.LeafMsg{}
	m.Header, m.Data, m.Request = f.Header, f.Data, f.Request
	m.Groups, m.GroupsOnly = f.Groups, slices.Contains(f.Groups, noOthers)
	t, prefix := l.tally, ""
	if e := c.entryOf(f); e != nil {
		t, prefix, refused = e.Tally, e.LocalPrefix, c.decodeEntry(e, f, m)
	} else if f.Channel == traffic.ChannelAnswer {
		refused = c.decodeAnswer(f, m)
	} else if f.Channel == traffic.ChannelAPI {
		refused = c.js.DecodeAPI(f, m)
	} else if (f.Channel == traffic.ChannelWrite || f.Channel == traffic.ChannelConfirmed) && l.id != nil {
		refused = writes.Decode(l.id.Rights(), f, m)
	} else {
		refused = traffic.RefusedNoEntry
	}
	if refused == "" {
		refused = l.js.RefusesAnswer(m)
	}
	if len(f.Shown) > 0 && refused == "" {
		// A consumer's delivery is routed by one subject and shows another to its subscribers. They
		// trust the shown subject, so it is used only if the edge may publish to it, or if the
		// subscriber has asked for the edge's stored messages. Request is cleared so that the
		// server's internal handlers do not act on the shown subject.
		c.shown = append(append(c.shown[:0], prefix...), f.Shown...)
		if l.id == nil || m.Answer && traffic.AnswerUrgency(f.Subject) == transport.UrgencyBulk || l.id.Rights().MayPublish(string(c.shown)) {
			m.To, m.Subject, m.Request = m.Subject, c.shown, false
		}
	}
	c.badHeader = ""
	if refused == "" && len(m.Header) > 0 {
		refused = c.confineHeaders(f, m)
	}
	if len(m.Data) == 0 {
		m.Header = l.js.ConfineStalled(m.Header)
	}
	m.Header = l.confineResponse(m.Header)
	if len(f.Reply) == 0 {
		return t, refused
	}
	if tag, x, ok := traffic.SplitTag(f.Reply); ok {
		m.Reply = c.js.DecodeReply(tag, x)
	} else if refused == "" {
		refused = traffic.RefusedRaw
	}
	return t, refused
}

// entryOf is [table.entryOf], without a lookup while the channel stays the same.
func (c *codec) entryOf(f *frame.Message) *entry {
	if t := c.l.table(); t != c.table || c.last == nil || c.last.Channel != f.Channel {
		c.table, c.last = t, t.entryOf(f)
	}
	return c.last
}

func (c *codec) decodeEntry(e *entry, f *frame.Message, m *broker.LeafMsg) (refused string) {
	if !subject.ValidPublished(f.Subject) || !e.Pattern.Matches(f.Subject) {
		return traffic.RefusedNoEntry
	}
	c.subject = append(append(c.subject[:0], e.LocalPrefix...), f.Subject...)
	m.Subject, m.AllGroups, m.Exported = c.subject, e.Broadcast != "", f.Exported && e.IsUp()
	if id := c.l.id; id != nil && !e.MayPublish(id.Rights(), m.Subject) {
		return traffic.RefusedPublish
	}
	if c.denies != nil && len(f.Shown) > 0 && c.denies(f.Shown) {
		return traffic.RefusedDenied
	}
	if c.l.leadsToDenied(e, m.Subject) {
		return traffic.RefusedCopy
	}
	m.Denies, m.Onward = c.denies, m.Exported && c.goesOnward(f.Subject)
	return ""
}

func (c *codec) decodeAnswer(f *frame.Message, m *broker.LeafMsg) (refused string) {
	tag, x, ok := traffic.SplitTag(f.Subject)
	if !ok || !c.tags.Check(tag, x) || !traffic.Answerable(c.l.Leaf(), x) {
		return traffic.RefusedTag
	}
	m.Subject, m.Answer, m.Request = x, true, f.Request && guard.ClassifyReply(x).ServerReply()
	if len(f.Shown) == 0 {
		m.Data = c.js.UnwrapDeliverSubjects(m.Data)
	}
	return ""
}

// confineHeaders keeps the headers of the peer's message from doing more than the peer may. It returns the
// reason to drop the message, or "". Only streams obey headers, and these may be meant for one at the
// peer. So subscribers get the message wherever that is safe.
func (c *codec) confineHeaders(f *frame.Message, m *broker.LeafMsg) (refused string) {
	l, onEntry := c.l, f.Channel >= traffic.FirstEntry
	if l.id != nil {
		m.Header = traffic.WithoutHubProperties(m.Header)
	}
	if l.id != nil && !m.Answer {
		m.Header = traffic.WithoutOrigin(m.Header)
	}
	c.badHeader = l.js.RefusesHeaders(m)
	isStored := m.Exported || len(f.Shown) > 0 // a stream at the peer has obeyed the headers
	switch {
	case c.badHeader == "" && l.id != nil && (!m.Answer || !traffic.WantsStored(f.Subject)):
		return l.js.SignSchedule(m)
	case c.badHeader == "":
	case m.Answer && traffic.WantsStored(f.Subject), l.id == nil && (m.Answer || onEntry):
		m.Unstorable = true
	case m.Answer, onEntry && (isStored || len(f.Reply) == 0):
		// A hub's subscribers and requesters include edges and leaf nodes, whose streams would obey the headers.
		m.Header, m.Unstorable = traffic.WithoutHeaders(m.Header, "Nats-Rollup", "Nats-Schedule", "Nats-Expected-"), m.Answer || !isStored
		return l.js.RefusesHeaders(m)
	default:
		return c.badHeader
	}
	return ""
}
