package traffic

import (
	"bytes"

	"petiole/internal/jetstream/command"
	"petiole/internal/nats/mqttheader"
	"petiole/internal/nats/wire"
)

var hubProperties wire.Reserved = func(line []byte) bool { return wire.PropertyHasPrefix(line, "Petiole-") }

// WithoutHubProperties removes the user properties that MQTT 5 subscribers could not tell from the hub's own headers.
func WithoutHubProperties(header []byte) []byte {
	if !bytes.Contains(header, []byte(mqttheader.Property)) {
		return header
	}
	return hubProperties.Strip(header)
}

// WithoutOrigin removes the origin headers, which a hub takes only from exports.
func WithoutOrigin(hdr []byte) []byte {
	return WithoutHeaders(hdr, command.HeaderEdge, command.HeaderStream, command.HeaderSequence, command.HeaderTime, command.HeaderSite)
}

// WithoutHeaders returns hdr without the lines that begin with one of the prefixes. It keeps the first line.
// Some clients ignore case and blanks in keys, or end lines at a bare CR, so this function does too.
func WithoutHeaders(hdr []byte, prefixes ...string) []byte {
	named := func(line []byte) bool {
		for part := range bytes.SplitSeq(line, []byte("\r")) {
			part = bytes.TrimSpace(part)
			for _, p := range prefixes {
				if len(part) >= len(p) && bytes.EqualFold(part[:len(p)], []byte(p)) {
					return true
				}
			}
		}
		return false
	}
	var kept []byte // nil until a line is left out
	at := 0
	for line := range bytes.Lines(hdr) {
		switch drop := at > 0 && named(line); {
		case drop && kept == nil:
			kept = bytes.Clone(hdr[:at])
		case !drop && kept != nil:
			kept = append(kept, line...)
		}
		at += len(line)
	}
	if kept == nil {
		return hdr
	}
	return kept
}
