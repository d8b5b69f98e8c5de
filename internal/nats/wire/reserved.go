package wire

import (
	"bytes"

	"petiole/internal/nats/mqttheader"
)

// Reserved reports whether a header line, without outer blanks, is one that only a server may write.
// Some clients ignore blanks around keys, or end lines at a bare CR, so its methods do too.
type Reserved func(line []byte) bool

// HasPrefixFold reports whether line begins with prefix, in any case.
func HasPrefixFold(line []byte, prefix string) bool {
	return len(line) >= len(prefix) && bytes.EqualFold(line[:len(prefix)], []byte(prefix))
}

// PropertyHasPrefix reports whether MQTT 5 subscribers would get an Nmqtt-Prop line as a user property whose name
// begins with prefix, in any case.
func PropertyHasPrefix(line []byte, prefix string) bool {
	property, ok := bytes.CutPrefix(line, []byte(mqttheader.Property+":"))
	if !ok {
		return false
	}
	name, _, _ := bytes.Cut(property, []byte("="))
	return HasPrefixFold(bytes.TrimSpace(Unescape(name)), prefix)
}

// ReservePrefix reserves the headers and the user properties whose names begin with prefix.
func ReservePrefix(prefix string) Reserved {
	return func(line []byte) bool { return HasPrefixFold(line, prefix) || PropertyHasPrefix(line, prefix) }
}

// In reports whether a header block has a reserved line.
func (r Reserved) In(header []byte) bool {
	for line := range bytes.Lines(header) {
		for part := range bytes.SplitSeq(line, []byte("\r")) {
			if r(bytes.TrimSpace(part)) {
				return true
			}
		}
	}
	return false
}

// Strip returns a header block without the reserved lines, or nil if nothing else remains. It returns
// header itself if that has none, and never modifies it.
func (r Reserved) Strip(header []byte) (kept []byte) {
	if !r.In(header) {
		return header
	}
	const version = headerLine + "\r\n"
	for line := range bytes.Lines(header) {
		if !r.In(line) {
			kept = append(kept, line...)
		} else if kept == nil { // the first line itself is reserved
			kept = []byte(version)
		}
	}
	if string(kept) == version+"\r\n" {
		return nil
	}
	return kept
}
