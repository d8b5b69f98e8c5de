package domain

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
	"petiole/sync/live/traffic"
	"petiole/sync/transport"
)

// Requests for a push consumer or a backup name a deliver subject, and so does the response to a
// restore. The end that names the subject wraps it like a reply subject, so that the messages come back
// over the link.

// What the link looks for in requests and responses.
const (
	ResponseStart = `{"type":"` + api.TypePrefix
	deliverKey    = `"deliver_subject":"`
	restorePrefix = "$JS.SNAPSHOT.RESTORE."
)

// createsConsumer reports whether op, an API subject without its prefix, is a request to create a
// consumer.
func createsConsumer(op []byte) bool {
	return traffic.HasPrefix(op, "CONSUMER.CREATE.") || traffic.HasPrefix(op, "CONSUMER.DURABLE.CREATE.")
}

// wrappable reports whether a deliver subject is valid and short.
func wrappable(x string) bool {
	return len(x) <= MaxDeliverLength && subject.ValidLiteral(x) && utf8.ValidString(x) && !strings.ContainsFunc(x, unicode.IsControl)
}

// cutString splits JSON that begins after a string's opening quote into that string's value, and what
// follows the string.
func cutString(data []byte) (value string, rest []byte) {
	for i := 0; i < len(data); i++ {
		switch data[i] {
		case '\\':
			i++
		case '"':
			_ = json.Unmarshal(append([]byte(`"`), data[:i+1]...), &value) // an invalid string stays empty
			return value, data[i+1:]
		}
	}
	return "", nil
}

// IsInbox reports whether the deliver subject x is a private inbox that a client, mirror or source
// has generated for itself, by the usual names.
func IsInbox(x string) bool {
	return (strings.HasPrefix(x, "_INBOX") || strings.HasPrefix(x, "$JS.M.") || strings.HasPrefix(x, "$JS.S.")) && wrappable(x)
}

// isOwnInbox reports whether x is an inbox of a client with an inbox prefix of its own. The reply
// subject of its request has that prefix too.
func (p *Peer) isOwnInbox(x string, reply []byte) bool {
	const nuidLength = 22
	prefix := x[:strings.LastIndexByte(x, '.')+1]
	if i := len(prefix) - nuidLength - 1; i > 1 && prefix[i-1] == '.' && strings.Count(prefix[i:], ".") == 1 { // x lies below the client's inbox for responses
		prefix = prefix[:i]
	}
	return prefix != "" && traffic.HasPrefix(guard.Inner(reply), prefix) && wrappable(x) && traffic.Answerable(p.link.Leaf(), []byte(x))
}

// deliverSubject returns the deliver subject of the request op, or "". It decodes the JSON as the
// JetStream engine does, so that both see the same subject.
func deliverSubject(op, body []byte) (string, error) {
	type named struct {
		DeliverSubject string `json:"deliver_subject"`
	}
	var backup named
	var create struct {
		Config named `json:"config"`
	}
	var err error
	if createsConsumer(op) {
		err = json.Unmarshal(body, &create)
	} else if traffic.HasPrefix(op, opSnapshot) {
		err = json.Unmarshal(body, &backup)
	}
	return backup.DeliverSubject + create.Config.DeliverSubject, err
}

// wrap returns the subject on which the peer publishes what is meant for x.
func (c *Codec) wrap(x string) string {
	return fmt.Sprintf("%s%s.%s", c.peer.peerPrefix, c.tags.Append(nil, transport.UrgencyBulk, []byte(x)), x)
}

// wrapDeliverSubject returns the body of the request op with its deliver subject wrapped, if that is
// an inbox. Any other subject is meant for subscribers at the peer, and stays unchanged.
func (c *Codec) wrapDeliverSubject(op, body, reply []byte) []byte {
	var req, config map[string]json.RawMessage
	x, err := deliverSubject(op, body)
	if err != nil || !IsInbox(x) && !c.peer.isOwnInbox(x, reply) || json.Unmarshal(body, &req) != nil {
		return body
	}
	wrapped, _ := json.Marshal(c.wrap(x)) // cannot fail: a string
	switch {
	case !createsConsumer(op):
		req["deliver_subject"] = wrapped
	case json.Unmarshal(req["config"], &config) != nil || config == nil:
		return body
	default:
		config["deliver_subject"] = wrapped
		req["config"], _ = json.Marshal(config) // cannot fail: the values are valid JSON
	}
	body, _ = json.Marshal(req)
	return body
}

// recordOrigin puts the peer and its request op into the metadata of a push consumer. The consumer
// delivers to the peer only while the peer has the right to that request.
func (p *Peer) recordOrigin(op, body []byte) (_ []byte, refused string) {
	var req map[string]json.RawMessage
	if x, _ := deliverSubject(op, body); x == "" || json.Unmarshal(body, &req) != nil {
		return body, ""
	}
	object := func(data json.RawMessage) (m map[string]json.RawMessage, ok bool) {
		ok = data == nil || json.Unmarshal(data, &m) == nil
		if m == nil {
			m = map[string]json.RawMessage{}
		}
		return m, ok
	}
	config, valid := object(req["config"])
	metadata, ok := object(config["metadata"])
	origin := p.replyPrefix + string(op)
	metadata[broker.OriginKey], _ = json.Marshal(origin) // these cannot fail: the values are valid JSON
	config["metadata"], _ = json.Marshal(metadata)
	req["config"], _ = json.Marshal(config)
	body, _ = json.Marshal(req)
	var seen struct { // keys that differ only in case could replace the record
		Config struct{ Metadata map[string]string }
	}
	if !valid || !ok || json.Unmarshal(body, &seen) != nil || seen.Config.Metadata[broker.OriginKey] != origin {
		return body, "the request is not valid JSON"
	}
	return body, ""
}

// encodeResponse rewrites the deliver subjects in a response of this end's JetStream.
func (c *Codec) encodeResponse(data []byte) []byte {
	if !traffic.HasPrefix(data, `{"type":"`+api.TypeStreamRestore) {
		return c.peer.unwrapInherited(data)
	}
	var r api.RestoreResponse
	if json.Unmarshal(data, &r) != nil || !strings.HasPrefix(r.DeliverSubject, restorePrefix) {
		return data
	}
	r.DeliverSubject = c.wrap(r.DeliverSubject)
	data, _ = json.Marshal(r) // cannot fail: it was decoded from JSON
	return data
}

// UnwrapDeliverSubjects undoes wrapDeliverSubject in a response that describes consumers. It returns
// any other data as it is.
func (c *Codec) UnwrapDeliverSubjects(data []byte) []byte {
	if !traffic.HasPrefix(data, ResponseStart+"consumer_") {
		return data
	}
	var out []byte
	for wrapped := []byte(deliverKey + c.peer.peerPrefix); ; {
		before, after, found := bytes.Cut(data, wrapped)
		out = append(out, before...)
		if !found {
			return out
		}
		value, _ := cutString(after)
		if tag, x, ok := traffic.SplitTag([]byte(value)); ok && c.tags.Check(tag, x) {
			out, data = append(out, deliverKey...), after[len(tag)+1:]
		} else {
			out, data = append(out, wrapped...), after
		}
	}
}

// RefusesDeliverSubject returns why the peer may not make the request op with this body, or "". The
// server publishes to the request's deliver subject. So an edge must have the right to publish to that
// subject, unless the subject only routes the messages back to the same edge.
func (p *Peer) RefusesDeliverSubject(op, body []byte) string {
	to, err := deliverSubject(op, body)
	switch {
	case p.id == nil && strings.HasPrefix(to, "_INBOX") && p.link.RouteOf(to).Refused == traffic.RefusedNoEntry:
		return fmt.Sprintf("the link cannot carry the deliver subject %.256q; use an inbox of at most %d bytes, or upgrade the hub if this is one", to, MaxDeliverLength)
	case p.id == nil:
		return ""
	case err != nil:
		return "the request is not valid JSON"
	case to == "", strings.HasPrefix(to, p.replyPrefix), p.id.Rights().MayPublish(to):
		return ""
	}
	return fmt.Sprintf("the hub does not permit this edge to publish to the deliver subject %.256q; use an inbox, or upgrade the edge if this is one", to)
}
