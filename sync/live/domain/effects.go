package domain

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
	"petiole/sync/live/traffic"
)

// This file checks what a message from the peer does beyond its own subject. Both ends use the same
// checks, each with the rights of its peer.

// peerRights returns what the peer may do at this end. A hub without `manage` may write the subjects that
// the edge's entries bring down, and read those of all entries.
func (p *Peer) peerRights() *plan.Rights {
	if p.id != nil {
		return p.id.Rights()
	}
	r := new(plan.Rights)
	if p.managed() {
		r.Publish.Allow, r.Subscribe.Allow = []string{">"}, []string{">"}
	}
	for _, e := range p.link.Settings().Live {
		r.Subscribe.Live = append(r.Subscribe.Live, e.Subject())
		if !e.IsUp() {
			r.Publish.Live = append(r.Publish.Live, e.Subject())
		}
	}
	return r
}

// lacksRight returns the reason to refuse a header that needs a right which the peer lacks.
func (p *Peer) lacksRight(header, verb string, subj []byte) string {
	if p.id == nil {
		return fmt.Sprintf("%s needs the right to %s %.256q, which neither a live entry nor `manage` gives the hub; headers name subjects as the edge sees them", header, verb, subj)
	}
	return fmt.Sprintf("%s needs the right to %s %.256q, and the hub does not permit this edge that; headers name subjects as the hub sees them", header, verb, subj)
}

// RefusesAnswer returns the reason to refuse an answer that pulls messages, or continues a backup or a
// restore. It returns "" if the peer has the right to that, and for any other message.
func (p *Peer) RefusesAnswer(m *broker.LeafMsg) string {
	if m.Answer && traffic.HasPrefix(m.Subject, "$JS.") {
		if consumer := pulledConsumer(m.Subject, m.Data); consumer != "" {
			return p.refusesUse(APIPrefix + opPull + consumer)
		}
		if domain, consumer, ok := parseLongAck(m.Subject); ok && asksForMore(m.Data) {
			if domain == noDomain || domain == p.domains.own {
				return p.refusesUse(APIPrefix + opPull + consumer)
			}
			return p.refusesUse(apiPrefixOf(domain) + opPull + consumer)
		}
		if guard.Classify(m.Subject) == guard.Transfer { // a backup or a restore ends with the right that began it
			op := opSnapshot
			if traffic.HasPrefix(m.Subject, restorePrefix) {
				op = opRestore
			}
			return p.refusesUse(APIPrefix + op + string(subject.Token(m.Subject, 3)))
		}
	}
	return ""
}

// RefusesHeaders checks a message whose subject the peer may publish to. A rollup header can purge a stream,
// and the headers of schedules and conditions name further subjects. It returns the reason to refuse the
// message, or "".
func (p *Peer) RefusesHeaders(m *broker.LeafMsg) string {
	if refused := cmp.Or(p.refusesScheduling(m.Header), p.refusesConditions(m.Header)); refused != "" {
		return refused
	}
	if !bytes.Contains(m.Header, []byte("Nats-Rollup")) {
		return ""
	}
	if to := m.Target(); broker.RollsUpPattern(to, m.Header) && !p.peerRights().MayPublishAll(string(to)) {
		return fmt.Sprintf("a rollup needs the right to publish to all subjects of %.256q", to)
	}
	if !bytes.Equal(m.Target(), m.Subject) { // a stream stores a delivery under the subject that it shows
		if rollsUp(m.Header, "sub") && !p.peerRights().MayPublish(string(m.Subject)) {
			return p.lacksRight("Nats-Rollup", "publish to", m.Subject)
		}
		if p.id == nil { // the broker lets no delivery purge a stream
			return ""
		}
	}
	if !rollsUp(m.Header, "all") {
		return ""
	}
	purge := APIPrefix + opPurge + "*" // the link does not know which stream stores the subject, so it requires the right to purge all streams
	if traffic.HasPrefix(m.Target(), "$KV.") {
		purge = APIPrefix + opPurge + "KV_" + string(subject.Token(m.Target(), 1))
	}
	refused := p.refusesUse(purge)
	if refused == "" && p.id != nil && !p.id.Rights().MayPublishAll(purge) {
		refused = "the hub denies this edge the purge of some streams"
	}
	if refused != "" {
		return "Nats-Rollup: all purges a stream, and " + refused
	}
	return ""
}

// rollsUp reports whether hdr asks for that kind of rollup. Like a stream it reads every line, also the
// first and those after a blank one.
func rollsUp(hdr []byte, kind string) bool {
	for line := range bytes.SplitSeq(hdr, []byte("\r\n")) {
		if value, ok := bytes.CutPrefix(line, []byte("Nats-Rollup:")); ok && bytes.EqualFold(bytes.TrimSpace(value), []byte(kind)) {
			return true
		}
	}
	return false
}

// refusesScheduling checks the subjects in the peer's headers on which a stream with schedules would
// store a message, read one, or cancel a schedule. It returns the reason to refuse the message, or "".
// It finds each header in the same way as the stream.
func (p *Peer) refusesScheduling(hdr []byte) string {
	if !bytes.Contains(hdr, []byte("Nats-Schedule")) {
		return ""
	}
	r := p.peerRights()
	if source, _ := wire.HeaderValue(hdr, "Nats-Schedule-Source"); len(source) > 0 && !r.MayReceive(string(source), "") {
		return p.lacksRight("Nats-Schedule-Source", "subscribe to", source)
	}
	if target, _ := wire.HeaderValue(hdr, "Nats-Schedule-Target"); len(target) > 0 && !r.MayPublish(string(target)) {
		return p.lacksRight("Nats-Schedule-Target", "publish to", target)
	}
	cancels, refused := false, ""
	for line := range bytes.SplitSeq(hdr, []byte("\r\n")) {
		if value, ok := bytes.CutPrefix(line, []byte("Nats-Schedule-Next:")); ok {
			cancels = cancels || string(bytes.TrimSpace(value)) == "purge"
		} else if value, ok := bytes.CutPrefix(line, []byte("Nats-Scheduler:")); ok && refused == "" && !r.MayPublish(string(bytes.TrimSpace(value))) {
			refused = p.lacksRight("Nats-Scheduler", "publish to", bytes.TrimSpace(value))
		}
	}
	if !cancels {
		return ""
	}
	return refused
}

// refusesConditions checks the subjects that the peer's headers name as a condition of a publish. The
// stream's refusal would reveal their last sequence or their number of messages. It returns the reason
// to refuse the message, or "".
func (p *Peer) refusesConditions(hdr []byte) string {
	if !bytes.Contains(hdr, []byte("Nats-Expected-")) {
		return ""
	}
	var stream string
	var patterns []string
	for line := range bytes.SplitSeq(hdr, []byte("\r\n")) {
		name, value, found := bytes.Cut(line, []byte(":"))
		switch value = bytes.TrimSpace(value); {
		case !found:
		case string(name) == "Nats-Expected-Stream" && stream == "":
			stream = cmp.Or(string(value), "*") // a stream reads only the first, also if it is empty
		case string(name) == "Nats-Expected-Last-Subject-Sequence-Subject":
			patterns = append(patterns, string(value))
		case string(name) == api.HeaderExpectedMsgs:
			_, subj, _ := bytes.Cut(value, []byte(" "))
			patterns = append(patterns, string(subj))
		}
	}
	for _, pattern := range patterns {
		if pattern != "" && !mayExpect(p.peerRights(), stream, pattern) {
			if p.id == nil {
				return p.lacksRight("a condition", "use", []byte(pattern))
			}
			return "a header expects something of subjects that the hub does not permit this edge to use: name them as the hub sees them, permit them there, or name a stream that the edge may read in Nats-Expected-Stream"
		}
	}
	return ""
}

// wrongLastID begins a stream's refusal of Nats-Expected-Last-Msg-Id.
const wrongLastID = `{"error":{"code":400,"err_code":10070,`

// hideLastID removes the last message's ID from such a refusal, unless the edge may read the whole stream.
// The message may be another edge's.
func (p *Peer) hideLastID(data []byte) []byte {
	var ack api.PubAck
	if p.id == nil || json.Unmarshal(data, &ack) != nil || ack.Error == nil || mayExpect(p.peerRights(), ack.Stream, ">") {
		return data
	}
	ack.Error = api.ErrStreamWrongLastMsgID.With("id", "(hidden, because this edge may not read the whole stream)")
	data, _ = json.Marshal(&ack) // cannot fail: only strings and numbers
	return data
}

// mayExpect reports whether the peer may learn of the messages within pattern. stream is the only
// stream that would answer, or "".
func mayExpect(r *plan.Rights, stream, pattern string) bool {
	reads := func(im plan.Import) bool { return im.Bound() != ">" && subject.Subset(pattern, im.Bound()) }
	return subject.Valid(pattern) &&
		(r.MayPublishAll(pattern) || r.MaySubscribe(pattern, "") || r.MayRead(stream, pattern) || slices.ContainsFunc(r.Read, reads))
}
