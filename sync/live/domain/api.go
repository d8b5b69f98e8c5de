package domain

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
	"petiole/sync/frame"
	"petiole/sync/live/traffic"
	"petiole/sync/transport"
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

// The parts of JetStream's subjects, and a header.
const (
	APIPrefix  = "$JS.API."
	ackPrefix  = "$JS.ACK."
	flowPrefix = "$JS.FC."

	opPull      = "CONSUMER.MSG.NEXT."
	opSnapshot  = "STREAM.SNAPSHOT."
	opRestore   = "STREAM.RESTORE."
	opPurge     = "STREAM.PURGE."
	opDirectGet = "DIRECT.GET."

	// HeaderStalled is the header in which a consumer's heartbeat repeats the reply subject of a
	// flow control request that the client has not answered.
	HeaderStalled = "Nats-Consumer-Stalled"
)

// Reasons to refuse a request.
const (
	refusedNoRequest = "only the requests of clients reach the JetStream at the other end"
	refusedBudget    = "the link's monthly budget is used up; raise `monthly`, or wait for the next month"
	RefusedConsumer  = "the link's monthly budget stops the deliveries of consumers; raise `monthly`, or wait for the next month"
	RefusedManage    = "the edge does not serve its JetStream to the hub; set `link { manage: true }`"
	RefusedShared    = "a remote in `leafnodes` has the hub's JetStream domain, and gets its requests; give the hub another `jetstream { domain }` and use that, or remove the remote"
	refusedNameless  = "the hub has refused the edge's domain; the status says why"
)

// routeToDomain decides how to send an API request or an acknowledgement that is addressed to the
// peer's JetStream. It returns false for any other message.
func (p *Peer) routeToDomain(m *broker.LeafMsg) (r traffic.Route, ok bool) {
	prefixes, to, urgency := p.domainPrefixes(), m.Target(), transport.UrgencyLive
	if prefixes.ack != "" && traffic.HasPrefix(to, prefixes.ack) {
		r = traffic.Route{Channel: traffic.ChannelAnswer, Strip: len(prefixes.ack), Ack: true}
		tag, rest, tagged := traffic.SplitTag(to[r.Strip:])
		ok = tagged && isShortAck(rest)
		if ok { // an acknowledgement has the high priority of its delivery's entry
			urgency = min(traffic.AnswerUrgency(tag), urgency)
		}
	}
	for _, prefix := range prefixes.api {
		if traffic.HasPrefix(to, prefix) {
			r, ok = traffic.Route{Channel: traffic.ChannelAPI, Strip: len("$JS..API.") + len(subject.Token(to, 1))}, true
		}
	}
	switch r.Urgency = urgency; {
	case !m.Request || len(m.To) > 0:
		r.Refused = refusedNoRequest
	case !r.Ack && p.link.Away():
		r.Refused = traffic.RefusedAway
	case ok && !r.Ack && p.id != nil && !p.id.Invited() && !p.id.Rights().MayReceive(string(to), ""):
		r.Refused = traffic.RefusedReceive
	case ok && !r.Ack && p.id == nil && p.yieldsToRemote(string(to[:r.Strip]), to):
		r.Refused = RefusedShared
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

// ReplyUrgency returns the send priority for the replies to a message. Only replies to a request
// for many stored messages, such as a pull request, get the low priority of bulk data.
func ReplyUrgency(r *traffic.Route, f *frame.Message) transport.Urgency {
	switch {
	case r.Ack && asksForMore(f.Data), f.Channel == traffic.ChannelAPI && traffic.HasPrefix(f.Subject, opPull):
		return transport.UrgencyBulk
	case f.Channel == traffic.ChannelAPI && traffic.HasPrefix(f.Subject, opDirectGet):
		if bytes.Contains(f.Data, []byte(`"batch"`)) || bytes.Contains(f.Data, []byte(`"multi_last"`)) {
			return transport.UrgencyBulk
		}
		return traffic.UrgencyDirectGet
	}
	return min(r.Urgency, transport.UrgencyLive)
}

// Codec rewrites the messages of JetStream for one lane. It is not safe for concurrent use.
type Codec struct {
	peer           *Peer
	tags           *traffic.Tagger
	subject, reply []byte // buffers for the current message
}

// NewCodec returns a codec that shares the lane's tagger.
func (p *Peer) NewCodec(tags *traffic.Tagger) Codec { return Codec{peer: p, tags: tags} }

// Encode rewrites the subjects inside a JetStream message that is about to be sent to the
// peer. This concerns acknowledgements, heartbeats and deliver subjects. reply is the message's local
// reply subject.
func (c *Codec) Encode(r *traffic.Route, f *frame.Message, reply []byte) {
	if r.Inherited { // the peer refuses the old subject, if the alias has ended meanwhile
		f.Subject = []byte(cmp.Or(c.peer.aliasOf(f.Subject), string(f.Subject)))
	}
	if r.Ack && asksForMore(f.Data) || f.Channel == traffic.ChannelAPI && traffic.HasPrefix(f.Subject, opPull) {
		f.Data = c.peer.withReplyGrowth(f.Data)
	}
	switch {
	case r.Ack:
		tag, rest, _ := traffic.SplitTag(f.Subject)
		c.subject = append(append(append(c.subject[:0], tag...), "."+ackPrefix...), rest...)
		f.Subject = c.subject
	case f.Channel == traffic.ChannelAPI:
		f.Data = c.wrapDeliverSubject(f.Subject, f.Data, reply)
	case f.Channel == traffic.ChannelAnswer && !f.Request && len(f.Shown) == 0 && traffic.HasPrefix(f.Data, ResponseStart):
		f.Data = c.encodeResponse(f.Data)
	case f.Channel == traffic.ChannelAnswer && !f.Request && len(f.Shown) == 0 && traffic.HasPrefix(f.Data, wrongLastID):
		f.Data = c.peer.hideLastID(f.Data)
	case len(f.Data) == 0 && !f.Request && len(f.Shown) == 0: // the message may be a consumer's heartbeat: it is empty, and is neither from a client nor from a stream
		if flow, _ := wire.HeaderValue(f.Header, HeaderStalled); traffic.HasPrefix(broker.InnerReply(flow), flowPrefix) {
			tag := c.tags.Append(nil, ReplyUrgency(r, f), flow)
			f.Header = wire.ReplaceHeader(nil, f.Header, HeaderStalled, string(tag)+"."+string(flow))
		}
	}
}

// DecodeReply returns the local reply subject for a message from the peer. x is the original reply
// subject at the peer, and tag authenticates it.
func (c *Codec) DecodeReply(tag, x []byte) []byte {
	if traffic.HasPrefix(x, ackPrefix) {
		c.peer.acks.deliveries.Add(1)
	}
	if prefix := c.peer.domainPrefixes().ack; prefix != "" && traffic.HasPrefix(x, ackPrefix) && isShortAck(x[len(ackPrefix):]) {
		c.reply, x = append(c.reply[:0], prefix...), x[len(ackPrefix):]
	} else {
		c.reply = append(c.reply[:0], c.peer.replyPrefix...)
	}
	c.reply = append(append(append(c.reply, tag...), '.'), x...)
	return c.reply
}

// withReplyGrowth returns the body of a pull request with the number of bytes that DecodeReply adds to
// each delivery. Otherwise a client that counts bytes would end its fetch early, and discard the rest.
func (p *Peer) withReplyGrowth(body []byte) []byte {
	before, after, _ := bytes.Cut(body, []byte("{"))
	if !bytes.Contains(after, []byte(`"max_bytes"`)) {
		return body
	}
	growth := len(p.replyPrefix)
	if prefix := p.domainPrefixes().ack; prefix != "" {
		growth = len(prefix) - len(ackPrefix)
	}
	return fmt.Appendf(nil, `%s{"reply_growth":%d,%s`, before, growth+traffic.TagLength+len("."), after)
}

// ConfineStalled returns hdr with the link's reply prefix added to the subject in
// Nats-Consumer-Stalled. Clients publish to that subject automatically. The prefix sends their
// message back to the peer, so the peer cannot make them publish to a subject of its choice.
func (p *Peer) ConfineStalled(hdr []byte) []byte {
	isStalled := func(key []byte) bool { return bytes.EqualFold(bytes.TrimSpace(key), []byte(HeaderStalled)) }
	for key, value := range wire.Headers(hdr) {
		if isStalled(key) {
			return wire.WithHeader(nil, wire.WithoutHeaders(nil, hdr, isStalled), HeaderStalled, p.replyPrefix+string(value))
		}
	}
	return hdr
}

// appendAPISubject appends the subject on which the receiving end publishes the request op.
func appendAPISubject(dst, op []byte) []byte {
	if !traffic.HasPrefix(op, "$KV.") && !traffic.HasPrefix(op, "$OBJ.") {
		dst = append(dst, APIPrefix...)
	}
	return append(dst, op...)
}

// DecodeAPI fills m from the peer's request to this end's JetStream API. It returns the reason to
// refuse the request, or "".
func (c *Codec) DecodeAPI(f *frame.Message, m *broker.LeafMsg) (refused string) {
	c.subject = appendAPISubject(c.subject[:0], f.Subject)
	m.Subject, m.AllGroups = c.subject, true
	if !subject.ValidPublished(m.Subject) || len(f.Shown) > 0 {
		return refusedNoRequest
	}
	if createsConsumer(f.Subject) {
		m.Data, refused = c.peer.recordOrigin(f.Subject, m.Data)
	}
	refused = cmp.Or(c.peer.refusesUse(string(m.Subject)), refused, c.peer.RefusesDeliverSubject(f.Subject, m.Data))
	if createsConsumer(f.Subject) {
		m.Data = c.peer.restoreInherited(m.Data)
	}
	return refused
}

// refusesUse returns why the peer may not publish to subj, a subject of this end's JetStream. It
// returns "" if the peer may.
func (p *Peer) refusesUse(subj string) string {
	switch {
	case p.id == nil && !p.link.Settings().Manage:
		return RefusedManage
	case p.id == nil && !p.managed():
		return refusedNameless
	case p.id != nil && !p.id.Rights().MayPublish(subj):
		return fmt.Sprintf("the hub does not permit this edge to publish to %.256q", subj)
	}
	return ""
}

// Refusal returns the response that refuses the request op, in the form that the client expects.
func Refusal(op []byte, reason string) (hdr, data []byte) {
	switch {
	case traffic.HasPrefix(op, opPull), traffic.HasPrefix(op, opDirectGet):
		return wire.AppendStatus(nil, 403, strings.ReplaceAll(reason, "`", "")), nil
	case traffic.HasPrefix(op, "$KV."):
		return nil, RefusedWrite(reason)
	}
	e := &api.Error{Code: 403, ErrCode: api.ErrBadRequest.ErrCode, Description: reason}
	data, _ = json.Marshal(&api.Response{Error: e}) // cannot fail: only strings and numbers
	return nil, data
}

// RefusedHalfObject is the reason to refuse a request for which [Peer.PurgesUncarriedObject] is true.
const RefusedHalfObject = "no live entry carries the store's subjects, so an object was put or removed at the client's own end, and the other end keeps its chunks; add an entry for $O.BUCKET.> without a prefix"

// PurgesUncarriedObject reports whether the API request op would purge an object's chunks at the peer,
// although the client's publishes to that store do not go there. A client ends a put or a removal with
// such a purge. It would leave the peer with a description that has no chunks.
func (p *Peer) PurgesUncarriedObject(op, body []byte) bool {
	var req struct{ Filter string }
	if !traffic.HasPrefix(op, opPurge+"OBJ_") || json.Unmarshal(body, &req) != nil || traffic.ChunkID([]byte(req.Filter)) == "" {
		return false
	}
	if p.id == nil && slices.ContainsFunc(p.link.Settings().Imports, plan.Import{Stream: string(op[len(opPurge):])}.Conflicts) {
		return false
	}
	e := p.link.RouteOf(req.Filter).Entry
	return e == nil || e.Prefix != ""
}

// RefusedWrite returns the response to a write that has not reached the hub's stream.
func RefusedWrite(reason string) []byte {
	b, _ := json.Marshal(&api.Response{Error: api.ErrStreamOfflineReason.With("err", reason)}) // cannot fail: only strings and numbers
	return b
}

// RouteReserved routes answers and the traffic of JetStream. It returns false for any other message.
func (p *Peer) RouteReserved(m *broker.LeafMsg) (traffic.Route, bool) {
	to := m.Target()
	if n := p.answerPrefix(to); n > 0 {
		if tag, _, ok := traffic.SplitTag(to[n:]); ok {
			return traffic.Route{Channel: traffic.ChannelAnswer, Strip: n, Urgency: traffic.AnswerUrgency(tag)}, true
		}
	}
	if p.aliasOf(to) != "" {
		return traffic.Route{Channel: traffic.ChannelAnswer, Urgency: transport.UrgencyBulk, Inherited: true}, true
	}
	return p.routeToDomain(m)
}
