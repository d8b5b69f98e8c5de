package live

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"

	"petiole/internal/guard"
	"petiole/internal/jetstream/api"
	"petiole/internal/plan"
	"petiole/internal/subject"
	"petiole/sync/carrier"
)

// Requests for a push consumer or a backup name a deliver subject, and so does the response to a
// restore. The end that names the subject wraps it like a reply subject, so that the messages come back
// over the link.

const (
	responseStart = `{"type":"` + api.TypePrefix
	deliverKey    = `"deliver_subject":"`
	restorePrefix = "$JS.SNAPSHOT.RESTORE."
)

// createsConsumer reports whether op, an API subject without its prefix, is a request to create a
// consumer.
func createsConsumer(op []byte) bool {
	return hasPrefix(op, "CONSUMER.CREATE.") || hasPrefix(op, "CONSUMER.DURABLE.CREATE.")
}

// wrappable reports whether a deliver subject is valid, short, and needs no escaping in JSON.
func wrappable(x string) bool {
	return len(x) <= maxDeliverLength && subject.ValidLiteral(x) &&
		!strings.ContainsFunc(x, func(r rune) bool { return r <= ' ' || r > '~' || strings.ContainsRune(`"\<>&`, r) })
}

// isInbox reports whether the deliver subject x is a private inbox that a client, mirror or source
// has generated for itself, by the usual names.
func isInbox(x string) bool {
	return (strings.HasPrefix(x, "_INBOX") || strings.HasPrefix(x, "$JS.M.") || strings.HasPrefix(x, "$JS.S.")) && wrappable(x)
}

// isOwnInbox reports whether x is an inbox of a client with an inbox prefix of its own. The reply
// subject of its request has that prefix too. A subject that a live entry brings here unchanged needs
// no wrapping.
func (l *Link) isOwnInbox(x string, reply []byte) bool {
	const nuidLength = 22
	prefix := x[:strings.LastIndexByte(x, '.')+1]
	if i := len(prefix) - nuidLength - 1; i > 1 && prefix[i-1] == '.' && strings.Count(prefix[i:], ".") == 1 { // x lies below the client's inbox for responses
		prefix = prefix[:i]
	}
	if prefix == "" || !hasPrefix(guard.Inner(reply), prefix) || !wrappable(x) || !l.answerable([]byte(x)) {
		return false
	}
	for _, e := range l.table().inbound {
		if e.Prefix == "" && plan.Matches(e.Subject(), x) {
			return false
		}
	}
	return true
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
	} else if hasPrefix(op, opSnapshot) {
		err = json.Unmarshal(body, &backup)
	}
	return backup.DeliverSubject + create.Config.DeliverSubject, err
}

// wrap returns the subject on which the peer publishes what is meant for x.
func (c *codec) wrap(x string) string {
	return fmt.Sprintf("%s%s.%s", c.l.peerPrefix, c.tags.Append(nil, carrier.UrgencyBulk, []byte(x)), x)
}

// wrapDeliverSubject returns the body of the request op with its deliver subject wrapped, if that is
// an inbox. Any other subject is meant for subscribers at the peer, and stays unchanged.
func (c *codec) wrapDeliverSubject(op, body, reply []byte) []byte {
	var req, config map[string]json.RawMessage
	x, err := deliverSubject(op, body)
	if err != nil || !isInbox(x) && !c.l.isOwnInbox(x, reply) || json.Unmarshal(body, &req) != nil {
		return body
	}
	wrapped := []byte(`"` + c.wrap(x) + `"`)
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

// encodeResponse rewrites the deliver subjects in a response of this end's JetStream.
func (c *codec) encodeResponse(data []byte) []byte {
	if !hasPrefix(data, `{"type":"`+api.TypeStreamRestore) {
		return c.l.unwrapInherited(data)
	}
	var r api.RestoreResponse
	if json.Unmarshal(data, &r) != nil || !strings.HasPrefix(r.DeliverSubject, restorePrefix) {
		return data
	}
	r.DeliverSubject = c.wrap(r.DeliverSubject)
	data, _ = json.Marshal(r) // cannot fail: it was decoded from JSON
	return data
}

// unwrapDeliverSubjects undoes wrapDeliverSubject in a response that describes consumers. It returns
// any other data as it is.
func (c *codec) unwrapDeliverSubjects(data []byte) []byte {
	if !hasPrefix(data, responseStart+"consumer_") {
		return data
	}
	var out []byte
	for wrapped := []byte(deliverKey + c.l.peerPrefix); ; {
		before, after, found := bytes.Cut(data, wrapped)
		if out = append(out, before...); !found {
			return out
		}
		value, _, _ := bytes.Cut(after, []byte(`"`))
		if tag, x, ok := splitTag(value); ok && c.tags.Check(tag, x) {
			out, data = append(out, deliverKey...), after[len(tag)+1:]
		} else {
			out, data = append(out, wrapped...), after
		}
	}
}

// refusesDeliverSubject returns why the peer may not make the request op with this body, or "". The
// server publishes to the request's deliver subject. So an edge must have the right to publish to that
// subject, unless the subject only routes the messages back to the same edge.
func (l *Link) refusesDeliverSubject(op, body []byte) string {
	if l.id == nil {
		return ""
	}
	to, err := deliverSubject(op, body)
	switch {
	case err != nil:
		return "the request is not valid JSON"
	case to == "", strings.HasPrefix(to, l.replyPrefix), l.id.Rights().MayPublish(to):
		return ""
	}
	return fmt.Sprintf("the hub does not permit this edge to publish to the deliver subject %.256q; use an inbox, or upgrade the edge if this is one", to)
}
