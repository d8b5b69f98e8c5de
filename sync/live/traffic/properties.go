package traffic

import (
	"bytes"

	"petiole/internal/protocol/wire"
)

var hubProperties wire.Reserved = func(line []byte) bool { return wire.PropertyHasPrefix(line, "Petiole-") }

// WithoutHubProperties removes the user properties that MQTT 5 subscribers could not tell from the hub's own headers.
func WithoutHubProperties(header []byte) []byte {
	if !bytes.Contains(header, []byte("Nmqtt-Prop")) {
		return header
	}
	return hubProperties.Strip(header)
}
