package ingest

import (
	"bytes"

	"petiole/internal/nats/mqttheader"
	protocol "petiole/internal/nats/wire"
)

const reservedPrefix = "Petiole-"

// reserved matches the headers and user properties that only the hub may set in exported messages.
var reserved = protocol.ReservePrefix(reservedPrefix)

// mayBeReserved is a quick test that every header block with a reserved line passes. Most have only a message's ID.
func mayBeReserved(header []byte) bool {
	const dash = len(reservedPrefix) - 1
	for i := dash; i < len(header); i++ {
		if header[i] == '-' && header[i-dash]|' ' == 'p' && protocol.HasPrefixFold(header[i-dash:], reservedPrefix) {
			return true
		}
	}
	return len(header) > 0 && bytes.Contains(header, []byte(mqttheader.Property))
}
