package live

import (
	"bytes"
	"net/url"
	"slices"

	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/mqttheader"
	mqtttopic "petiole/internal/nats/topic"
	"petiole/internal/nats/wire"
	"petiole/sync/live/traffic"
	"petiole/sync/transport"
)

// ConfineResponse marks the peer's message if the peer may not use its Response Topic. A stream keeps no
// reply subject, so a responder at this end would otherwise publish there for the peer.
func ConfineResponse(hdr []byte, mayAim func(subj []byte) bool) []byte {
	if !bytes.Contains(hdr, []byte(mqttheader.Response)) {
		return hdr
	}
	for key, value := range wire.Headers(hdr) {
		if string(key) != mqttheader.Response {
			continue
		}
		if subj := responseSubject(value); subj == nil || !mayAim(subj) {
			return wire.WithHeader(nil, wire.WithoutHeader(nil, hdr, mqttheader.Untrusted), mqttheader.Untrusted, "1")
		}
	}
	return hdr
}

func (l *Link) confineResponse(hdr []byte) []byte { return ConfineResponse(hdr, l.mayAim) }

// mayAim reports whether the peer may choose subj for a response.
func (l *Link) mayAim(subj []byte) bool {
	if l.id != nil {
		return l.id.Rights().MayPublish(string(subj))
	}
	return HubMayAim(l.Settings(), l.copies(), l.account, subj)
}

// HubMayAim reports whether the hub may choose subj for a response at an edge. That takes a live entry, unless a plan
// could add any entry.
func HubMayAim(s *plan.Settings, copies *plan.Copies, acc *broker.Account, subj []byte) bool {
	mapped := []byte(acc.Mapped(string(subj)))
	return s.Unrestricted || slices.ContainsFunc(s.Live, func(e plan.Live) bool {
		return plan.Matches(e.Subject(), subj) && !s.Withholds(e, mapped) && (!s.Limits(e) || !copies.LeadsToDenied(mapped))
	})
}

// responseSubject returns the subject for a value of mqttheader.Response, or nil if that is no topic.
func responseSubject(value []byte) []byte {
	name, err := url.PathUnescape(string(value))
	if err != nil || !mqtttopic.ValidName([]byte(name)) {
		return nil
	}
	return mqtttopic.AppendSubject(nil, []byte(name))
}

// WayBack implements [retained.Link].
func (l retainedLink) WayBack(m *mqttsession.Message) string {
	reply := []byte(m.Reply)
	if _, untrusted := wire.HeaderValue(m.Header, mqttheader.Untrusted); len(reply) == 0 && !untrusted {
		value, _ := wire.HeaderValue(m.Header, mqttheader.Response)
		reply = responseSubject(value)
	}
	if len(reply) == 0 || !traffic.Answerable(l.Leaf(), reply) {
		return ""
	}
	return traffic.NewTagger(l.key).Tagged(transport.UrgencyLive, string(reply))
}
