package live

import (
	"bytes"
	"net/url"

	"petiole/internal/broker"
	mqtttopic "petiole/internal/mqtt/topic"
	"petiole/internal/protocol/wire"
)

const headerResponse = "Nmqtt-Response"

// confineResponse marks an edge's message if the edge may not publish to its Response Topic. A retained message has no
// reply subject, so a responder at the hub would otherwise publish there for the edge.
func (l *Link) confineResponse(hdr []byte) []byte {
	if l.id == nil || !bytes.Contains(hdr, []byte(headerResponse)) {
		return hdr
	}
	for key, value := range wire.Headers(hdr) {
		if string(key) != headerResponse {
			continue
		}
		name, err := url.PathUnescape(string(value))
		if err != nil || !mqtttopic.ValidName([]byte(name)) || !l.id.Rights().MayPublish(string(mqtttopic.AppendSubject(nil, []byte(name)))) {
			return wire.WithHeader(nil, wire.WithoutHeader(nil, hdr, broker.HeaderUntrusted), broker.HeaderUntrusted, "1")
		}
	}
	return hdr
}
