package live

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"petiole/internal/broker"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/api"
	"petiole/internal/protocol/wire"
	"petiole/internal/subject"
	"petiole/sync/carrier"
	"petiole/sync/frame"
	"petiole/sync/live/lanes"
	"petiole/sync/live/traffic"
)

// This file converts and checks JetStream's requests and acknowledgements as they cross the link. D
// stands for the JetStream domain of the other end.
//
// A request to $JS.D.API.X is sent as X, and is published at the other end as $JS.API.X.
//
// The reply subject $JS.ACK.REST of a consumer's delivery is sent with an authentication tag like
// any reply subject, as TAG.$JS.ACK.REST. Clients parse that subject, so the other end rewrites it
// to $JS.ACK.D.TAG.REST, the long form that they understand. A client's acknowledgement then
// returns over the link like any reply.

const (
	apiPrefix  = "$JS.API."
	ackPrefix  = "$JS.ACK."
	flowPrefix = "$JS.FC."

	opPull      = "CONSUMER.MSG.NEXT."
	opSnapshot  = "STREAM.SNAPSHOT."
	opRestore   = "STREAM.RESTORE."
	opPurge     = "STREAM.PURGE."
	opDirectGet = "DIRECT.GET."

	// headerStalled is the header in which a consumer's heartbeat repeats the reply subject of a
	// flow control request that the client has not answered.
	headerStalled = "Nats-Consumer-Stalled"
)

const (
	refusedNoRequest = "only the requests of clients reach the JetStream at the other end"
	refusedBudget    = "the link's monthly budget is used up; raise `monthly`, or wait for the next month"
	refusedConsumer  = "the link's monthly budget stops the deliveries of consumers; raise `monthly`, or wait for the next month"
	refusedManage    = "the edge does not serve its JetStream to the hub; set `link { manage: true }`"
	refusedShared    = "a remote in `leafnodes` has the hub's JetStream domain, and gets its requests; give the hub another `jetstream { domain }` and use that, or remove the remote"
	refusedNameless  = "the hub has refused the edge's domain; the status says why"
)

// routeToDomain decides how to send an API request or an acknowledgement that is addressed to the
// peer's JetStream. It returns false for any other message.
func (l *Link) routeToDomain(m *broker.LeafMsg) (r traffic.Route, ok bool) {
	p, to, urgency := l.domainPrefixes(), m.Target(), carrier.UrgencyLive
	if p.ack != "" && traffic.HasPrefix(to, p.ack) {
		r = traffic.Route{Channel: traffic.ChannelAnswer, Strip: len(p.ack), Ack: true}
		tag, rest, tagged := traffic.SplitTag(to[r.Strip:])
		ok = tagged && isShortAck(rest)
		if ok { // an acknowledgement has the high priority of its delivery's entry
			urgency = min(traffic.AnswerUrgency(tag), urgency)
		}
	}
	for _, prefix := range p.api {
		if traffic.HasPrefix(to, prefix) {
			r, ok = traffic.Route{Channel: traffic.ChannelAPI, Strip: len("$JS..API.") + len(subject.Token(to, 1))}, true
		}
	}
	switch r.Urgency = urgency; {
	case !m.Request || len(m.To) > 0:
		r.Refused = refusedNoRequest
	case !r.Ack && l.Away():
		r.Refused = traffic.RefusedAway
	case ok && !r.Ack && l.id != nil && !l.id.Invited() && !l.id.Rights().MayReceive(string(to), ""):
		r.Refused = traffic.RefusedReceive
	case ok && !r.Ack && l.id == nil && l.yieldsToRemote(string(to[:r.Strip]), to):
		r.Refused = refusedShared
	}
	return r, ok
}

// isShortAck reports whether rest, the part of a subject after "$JS.ACK.", has the seven tokens of
// an acknowledgement subject that names no domain.
func isShortAck(rest []byte) bool { return bytes.Count(rest, []byte(".")) == 6 }

// noDomain stands for the domain in the long acknowledgement subjects of a server that has none.
const noDomain = "_"

// parseLongAck returns the domain and STREAM.CONSUMER if subj is an acknowledgement in the long form.
// The consumers of leaf nodes and of other edges have such subjects.
func parseLongAck(subj []byte) (domain, consumer string, ok bool) {
	if !traffic.HasPrefix(subj, ackPrefix) || subject.NumTokens(subj) < 11 {
		return "", "", false
	}
	return string(subject.Token(subj, 2)), fmt.Sprintf("%s.%s", subject.Token(subj, 4), subject.Token(subj, 5)), true
}

// asksForMore reports whether an acknowledgement with that payload also requests further messages,
// like a pull request.
func asksForMore(payload []byte) bool { return traffic.HasPrefix(bytes.TrimSpace(payload), "+NXT") }

// replyUrgency returns the send priority for the replies to a message. Only replies to a request
// for many stored messages, such as a pull request, get the low priority of bulk data.
func replyUrgency(r *traffic.Route, f *frame.Message) carrier.Urgency {
	switch {
	case r.Ack && asksForMore(f.Data), f.Channel == traffic.ChannelAPI && traffic.HasPrefix(f.Subject, opPull):
		return carrier.UrgencyBulk
	case f.Channel == traffic.ChannelAPI && traffic.HasPrefix(f.Subject, opDirectGet):
		if bytes.Contains(f.Data, []byte(`"batch"`)) || bytes.Contains(f.Data, []byte(`"multi_last"`)) {
			return carrier.UrgencyBulk
		}
		return traffic.UrgencyDirectGet
	}
	return min(r.Urgency, carrier.UrgencyLive)
}

// encodeJetStream rewrites the subjects inside a JetStream message that is about to be sent to the
// peer. This concerns acknowledgements, heartbeats and deliver subjects. reply is the message's local
// reply subject.
func (c *codec) encodeJetStream(r *traffic.Route, f *frame.Message, reply []byte) {
	if r.Inherited { // the peer refuses the old subject, if the alias has ended meanwhile
		f.Subject = []byte(cmp.Or(c.l.aliasOf(f.Subject), string(f.Subject)))
	}
	if r.Ack && asksForMore(f.Data) || f.Channel == traffic.ChannelAPI && traffic.HasPrefix(f.Subject, opPull) {
		f.Data = c.l.withReplyGrowth(f.Data)
	}
	switch {
	case r.Ack:
		tag, rest, _ := traffic.SplitTag(f.Subject)
		c.subject = append(append(append(c.subject[:0], tag...), "."+ackPrefix...), rest...)
		f.Subject = c.subject
	case f.Channel == traffic.ChannelAPI:
		f.Data = c.wrapDeliverSubject(f.Subject, f.Data, reply)
	case f.Channel == traffic.ChannelAnswer && !f.Request && len(f.Shown) == 0 && traffic.HasPrefix(f.Data, responseStart):
		f.Data = c.encodeResponse(f.Data)
	case f.Channel == traffic.ChannelAnswer && !f.Request && len(f.Shown) == 0 && traffic.HasPrefix(f.Data, wrongLastID):
		f.Data = c.l.hideLastID(f.Data)
	case len(f.Data) == 0 && !f.Request && len(f.Shown) == 0: // the message may be a consumer's heartbeat: it is empty, and is neither from a client nor from a stream
		if flow, _ := wire.HeaderValue(f.Header, headerStalled); traffic.HasPrefix(broker.InnerReply(flow), flowPrefix) {
			tag := c.tags.Append(nil, replyUrgency(r, f), flow)
			f.Header = wire.ReplaceHeader(nil, f.Header, headerStalled, string(tag)+"."+string(flow))
		}
	}
}

// decodeReply returns the local reply subject for a message from the peer. x is the original reply
// subject at the peer, and tag authenticates it.
func (c *codec) decodeReply(tag, x []byte) []byte {
	if traffic.HasPrefix(x, ackPrefix) {
		c.l.acks.deliveries.Add(1)
	}
	if prefix := c.l.domainPrefixes().ack; prefix != "" && traffic.HasPrefix(x, ackPrefix) && isShortAck(x[len(ackPrefix):]) {
		c.reply, x = append(c.reply[:0], prefix...), x[len(ackPrefix):]
	} else {
		c.reply = append(c.reply[:0], c.l.replyPrefix...)
	}
	c.reply = append(append(append(c.reply, tag...), '.'), x...)
	return c.reply
}

// withReplyGrowth returns the body of a pull request with the number of bytes that decodeReply adds to
// each delivery. Otherwise a client that counts bytes would end its fetch early, and discard the rest.
func (l *Link) withReplyGrowth(body []byte) []byte {
	before, after, _ := bytes.Cut(body, []byte("{"))
	if !bytes.Contains(after, []byte(`"max_bytes"`)) {
		return body
	}
	growth := len(l.replyPrefix)
	if prefix := l.domainPrefixes().ack; prefix != "" {
		growth = len(prefix) - len(ackPrefix)
	}
	return fmt.Appendf(nil, `%s{"reply_growth":%d,%s`, before, growth+traffic.TagLength+len("."), after)
}

// confineStalled returns hdr with the link's reply prefix added to the subject in
// Nats-Consumer-Stalled. Clients publish to that subject automatically. The prefix sends their
// message back to the peer, so the peer cannot make them publish to a subject of its choice.
func (l *Link) confineStalled(hdr []byte) []byte {
	isStalled := func(key []byte) bool { return bytes.EqualFold(bytes.TrimSpace(key), []byte(headerStalled)) }
	for key, value := range wire.Headers(hdr) {
		if isStalled(key) {
			return wire.WithHeader(nil, wire.WithoutHeaders(nil, hdr, isStalled), headerStalled, l.replyPrefix+string(value))
		}
	}
	return hdr
}

// appendAPISubject appends the subject on which the receiving end publishes the request op.
func appendAPISubject(dst, op []byte) []byte {
	if !traffic.HasPrefix(op, "$KV.") && !traffic.HasPrefix(op, "$OBJ.") {
		dst = append(dst, apiPrefix...)
	}
	return append(dst, op...)
}

// decodeAPI fills m from the peer's request to this end's JetStream API. It returns the reason to
// refuse the request, or "".
func (c *codec) decodeAPI(f *frame.Message, m *broker.LeafMsg) (refused string) {
	c.subject = appendAPISubject(c.subject[:0], f.Subject)
	m.Subject, m.AllGroups = c.subject, true
	if !subject.ValidPublished(m.Subject) || len(f.Shown) > 0 {
		return refusedNoRequest
	}
	if createsConsumer(f.Subject) {
		m.Data, refused = c.l.recordOrigin(f.Subject, m.Data)
	}
	refused = cmp.Or(c.l.refusesUse(string(m.Subject)), refused, c.l.refusesDeliverSubject(f.Subject, m.Data))
	if createsConsumer(f.Subject) {
		m.Data = c.l.restoreInherited(m.Data)
	}
	return refused
}

// refusesUse returns why the peer may not publish to subj, a subject of this end's JetStream. It
// returns "" if the peer may.
func (l *Link) refusesUse(subj string) string {
	switch {
	case l.id == nil && !l.Settings().Manage:
		return refusedManage
	case l.id == nil && !l.managed():
		return refusedNameless
	case l.id != nil && !l.id.Rights().MayPublish(subj):
		return fmt.Sprintf("the hub does not permit this edge to publish to %.256q", subj)
	}
	return ""
}

// refuseRequest answers the peer's request to the API with the reason for its refusal. Otherwise
// the client would only time out.
func (l *Link) refuseRequest(op, reply []byte, reason string) {
	hdr, data := refusal(op, reason)
	l.send(&broker.LeafMsg{Subject: reply, Header: hdr, Data: data})
}

// refusal returns the response that refuses the request op, in the form that the client expects.
func refusal(op []byte, reason string) (hdr, data []byte) {
	switch {
	case traffic.HasPrefix(op, opPull), traffic.HasPrefix(op, opDirectGet):
		return wire.AppendStatus(nil, 403, strings.ReplaceAll(reason, "`", "")), nil
	case traffic.HasPrefix(op, "$KV."):
		return nil, refusedWrite(reason)
	}
	e := &api.Error{Code: 403, ErrCode: api.ErrBadRequest.ErrCode, Description: reason}
	data, _ = json.Marshal(&api.Response{Error: e}) // cannot fail: only strings and numbers
	return nil, data
}

const refusedHalfObject = "no live entry carries the store's subjects, so an object was put or removed at the client's own end, and the other end keeps its chunks; add an entry for $O.BUCKET.> without a prefix"

// purgesUncarriedObject reports whether the API request op would purge an object's chunks at the peer,
// although the client's publishes to that store do not go there. A client ends a put or a removal with
// such a purge. It would leave the peer with a description that has no chunks.
func (l *Link) purgesUncarriedObject(op, body []byte) bool {
	var req struct{ Filter string }
	if !traffic.HasPrefix(op, opPurge+"OBJ_") || json.Unmarshal(body, &req) != nil || lanes.ChunkID([]byte(req.Filter)) == "" {
		return false
	}
	if l.id == nil && slices.ContainsFunc(l.Settings().Imports, plan.Import{Stream: string(op[len(opPurge):])}.Conflicts) {
		return false
	}
	e := l.routeOf(req.Filter).Entry
	return e == nil || e.Prefix != ""
}
