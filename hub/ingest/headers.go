package ingest

import (
	"bytes"

	"petiole/internal/jetstream/command"
)

// reservedPrefix is the prefix of the header keys that only the hub may set in exported messages.
const reservedPrefix = "Petiole-"

// reserved reports whether a header line has a reserved key. Some clients ignore case and blanks in
// keys, or end lines at a bare CR, so this function does too.
func reserved(line []byte) bool {
	for part := range bytes.SplitSeq(line, []byte("\r")) {
		part = bytes.TrimSpace(part)
		if len(part) >= len(reservedPrefix) && bytes.EqualFold(part[:len(reservedPrefix)], []byte(reservedPrefix)) {
			return true
		}
	}
	return false
}

func hasReserved(m command.IngestMsg) bool {
	for line := range bytes.Lines(m.Header) {
		if reserved(line) {
			return true
		}
	}
	return false
}

// withoutReserved returns a new header block without the reserved lines, or nil if nothing remains.
func withoutReserved(header []byte) (kept []byte) {
	const version = "NATS/1.0\r\n"
	for line := range bytes.Lines(header) {
		if !reserved(line) {
			kept = append(kept, line...)
		} else if kept == nil { // the first line itself is reserved, so begin the new header with the standard version line
			kept = []byte(version)
		}
	}
	if string(kept) == version+"\r\n" {
		return nil
	}
	return kept
}
