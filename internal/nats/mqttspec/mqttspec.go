// Package mqttspec has the limits that MQTT sets for packets and strings. Settings must keep them too.
package mqttspec

import (
	"bytes"
	"unicode/utf8"
)

// Limits in bytes.
const (
	// MaxString is the most bytes in a topic, in any other string and in binary data.
	MaxString = 1<<16 - 1
	// MaxLength is the most bytes that can follow the fixed header of a packet.
	MaxLength = 1<<28 - 1
	// MaxSize is the size of the largest packet, with its fixed header.
	MaxSize = 5 + MaxLength
)

// ValidString reports whether a packet may carry s as a string: it is UTF-8 without U+0000, and has
// at most MaxString bytes. A client closes its connection when it gets any other string.
func ValidString(s []byte) bool {
	return len(s) <= MaxString && utf8.Valid(s) && bytes.IndexByte(s, 0) < 0
}
